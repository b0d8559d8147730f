"""Lets two tasks of asyncio share a session. It has the methods of a Client, except fileno() and dispatch().

It prints:
b'hello'
"""

import asyncio

from corolistener.client import aio


async def main():
    async with await aio.connect() as cluster:
        await cluster.bind(14)
        message, _ = await asyncio.gather(cluster.receive(), cluster.send(14, b"hello"))
        print(message.data)


asyncio.run(main())
