# A webhook's server that takes connections and never answers; in the zone that loses no node.
apiVersion: v1
kind: Pod
metadata: {name: silent}
spec:
  terminationGracePeriodSeconds: 1
  nodeSelector: {topology.kubernetes.io/zone: eu-central-1b}
  containers:
    - name: silent
      image: $tools_image
      command: [python3, -c]
      args:
        - |
          import socketserver

          class Silent(socketserver.StreamRequestHandler):
              def handle(self):
                  self.rfile.read()

          socketserver.ThreadingTCPServer(("", 8443), Silent).serve_forever()
      readinessProbe: {tcpSocket: {port: 8443}, periodSeconds: 1}
