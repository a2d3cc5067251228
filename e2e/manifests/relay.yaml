# Another address of the store, which a test can take away.
apiVersion: v1
kind: Pod
metadata: {name: relay}
spec:
  terminationGracePeriodSeconds: 1
  containers:
    - name: relay
      image: $tools_image
      command: [python3, -c]
      args:
        - |
          import asyncio

          async def copy(reader, writer):
              try:
                  while data := await reader.read(1 << 16):
                      writer.write(data)
                      await writer.drain()
              finally:
                  writer.close()

          async def relay(reader, writer):
              far_reader, far_writer = await asyncio.open_connection("$host", $port)
              await asyncio.gather(copy(reader, far_writer), copy(far_reader, writer), return_exceptions=True)

          async def main():
              await (await asyncio.start_server(relay, port=$port)).serve_forever()

          asyncio.run(main())
      readinessProbe: {tcpSocket: {port: $port}, periodSeconds: 1}
