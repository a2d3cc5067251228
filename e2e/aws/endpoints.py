"""The cloud's endpoints, reachable from pods and from the host, and its credentials."""

import os
from typing import Any

import boto3
from botocore.config import Config

from e2e.cluster.layout import CONTROL_PLANE_IP, REGION

EC2_PORT = 5000
EC2 = f"http://{CONTROL_PLANE_IP}:{EC2_PORT}"
S3_PORT = 8333
S3 = f"http://{CONTROL_PLANE_IP}:{S3_PORT}"
CATALOG_PORT = 8181
CATALOG = f"http://{CONTROL_PLANE_IP}:{CATALOG_PORT}"
"""The Iceberg REST catalog of the S3 server."""
ACCESS_KEY = "e2e-key"
SECRET_KEY = "e2e-secret"


def client(service: str, endpoint: str) -> Any:
    """Return a boto3 client for the endpoint, with the cloud's credentials and few retries."""
    os.environ.setdefault("AWS_EC2_METADATA_DISABLED", "true")
    make: Any = boto3.client  # avoids boto3's many typing overloads
    return make(
        service,
        endpoint_url=endpoint,
        region_name=REGION,
        aws_access_key_id=ACCESS_KEY,
        aws_secret_access_key=SECRET_KEY,
        config=Config(
            connect_timeout=5, read_timeout=20, retries={"total_max_attempts": 2}, s3={"addressing_style": "path"}
        ),
    )
