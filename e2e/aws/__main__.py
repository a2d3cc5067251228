"""`python -m e2e.aws`: a fake EC2 endpoint, and a loop that powers nodes off when their instances stop."""

import logging
import time
from threading import Thread

from moto.moto_server.werkzeug_app import DomainDispatcherApplication, create_backend_app
from werkzeug.serving import make_server

from e2e.aws.detach import ForcedDetach
from e2e.aws.endpoints import EC2_PORT
from e2e.aws.instances import Instances, State
from e2e.aws.shutdown import SlowShutdown
from e2e.aws.wsgi import with_atomic_puts
from e2e.cluster import node
from e2e.cluster.layout import ALL_NODES, CONTROL_PLANE_IP
from e2e.csi.disks import Disks
from e2e.support.paths import DISKS

LOOK_EVERY_SECONDS = 0.5


def main() -> None:
    """Serve for ever, and power off each node as soon as its instance begins to stop or terminate."""
    logging.getLogger("werkzeug").setLevel(logging.WARNING)  # it would log every poll of the instances
    disks = Disks(DISKS)
    ec2 = ForcedDetach(SlowShutdown(DomainDispatcherApplication(create_backend_app), disks.delays), disks)
    Thread(
        target=make_server(CONTROL_PLANE_IP, EC2_PORT, with_atomic_puts(ec2), threaded=True).serve_forever, daemon=True
    ).start()
    instances = Instances()
    while True:
        time.sleep(LOOK_EVERY_SECONDS)
        states = instances.states()
        for one in ALL_NODES:
            if states.get(one.name, State.RUNNING) != State.RUNNING and node.is_running(one):
                print(f"{one.name} is {states[one.name]}: its power goes", flush=True)
                node.kill(one)


if __name__ == "__main__":
    main()
