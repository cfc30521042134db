"""A TCP proxy whose answers take as long as those of a server that is far away."""

import asyncio
import sys


async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay: float) -> None:
    """Pass on what comes, each piece after the delay, however much is on its way."""
    loop = asyncio.get_running_loop()
    line: asyncio.Queue[tuple[float, bytes]] = asyncio.Queue(1024)

    async def take() -> None:
        while data := await reader.read(1 << 18):
            await line.put((loop.time() + delay, data))
        await line.put((loop.time() + delay, b""))

    async def give() -> None:
        while True:
            due, data = await line.get()
            await asyncio.sleep(max(due - loop.time(), 0))
            if not data:
                break
            writer.write(data)
            await writer.drain()
        writer.close()

    await asyncio.gather(take(), give(), return_exceptions=True)


async def serve(port: int, to: int, round_trip: float) -> None:
    """Say on which port it listens, and serve until the process is ended."""

    async def connect(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        there, back = await asyncio.open_connection("127.0.0.1", to)
        await asyncio.gather(
            carry(reader, back, round_trip / 2), carry(there, writer, round_trip / 2)
        )

    server = await asyncio.start_server(connect, "127.0.0.1", port, backlog=1024)
    print(server.sockets[0].getsockname()[1], flush=True)
    await server.serve_forever()


if __name__ == "__main__":
    asyncio.run(serve(0, int(sys.argv[1]), float(sys.argv[2])))
