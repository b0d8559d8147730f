"""Requests that only some pages need. Pages share the answers, and the daemon gets one request at a time, with pauses."""

import asyncio
import json
import time
from dataclasses import dataclass
from typing import Any, NamedTuple

from corolistener.client import ClientError, aio
from corolistener.errors import RequestRefused
from corolistener.monitor.snapshot import SLOW_S

SLOW = ("incident", "decision")
"""These verbs have a queue of their own."""
PAUSE_S = 0.1
RETRY_S = 5.0
WAITING_MOST = 32
KEPT_MOST = 128
BYTES_MOST = 1 << 20


class Answer(NamedTuple):
    """The answer, or why there is none. Both are empty while the first answer is awaited."""

    value: Any = None
    error: str = ""


@dataclass(slots=True)
class _Kept:
    answer: Answer = Answer()
    basis: object = None
    until: float = 0.0
    size: int = 0
    task: asyncio.Task[None] | None = None


class Questions:
    """A bounded cache of the daemon's answers."""

    def __init__(self, run_dir: str) -> None:
        self._run_dir = run_dir
        self._kept: dict[str, _Kept] = {}
        """The least recently used answer is first."""
        self._turns = {False: asyncio.Lock(), True: asyncio.Lock()}

    async def ask(self, verb: str, args: dict[str, Any], basis: object, keep_s: float, wait_s: float) -> Answer:
        """Return an answer. It is renewed after `keep_s`, or if `basis` has changed. If that takes longer than `wait_s`,
        return the previous answer."""
        key = json.dumps([verb, args])
        kept = self._kept[key] = self._kept.pop(key, _Kept())
        if kept.task is None and (basis != kept.basis or time.monotonic() >= kept.until):
            if sum(each.task is not None for each in self._kept.values()) >= WAITING_MOST:
                self._evict_old_answers()
                return kept.answer
            kept.task = asyncio.create_task(self._renew_answer(kept, verb, args, basis, keep_s))
        if kept.task is not None:
            await asyncio.wait([kept.task], timeout=wait_s)
        return kept.answer

    async def _renew_answer(self, kept: _Kept, verb: str, args: dict[str, Any], basis: object, keep_s: float) -> None:
        turn = self._turns[verb in SLOW]
        await turn.acquire()
        try:
            async with await aio.connect(self._run_dir, SLOW_S, "web") as daemon:
                kept.answer = Answer(await daemon.request(verb, args))
        except (ClientError, RequestRefused) as error:
            kept.answer = Answer(error=error.why)
            keep_s = RETRY_S
        finally:
            asyncio.get_running_loop().call_later(PAUSE_S, turn.release)
            kept.task = None
        kept.basis = basis
        kept.until = time.monotonic() + keep_s
        kept.size = len(json.dumps(kept.answer))
        self._evict_old_answers(kept)

    def _evict_old_answers(self, spared: _Kept | None = None) -> None:
        size = sum(each.size for each in self._kept.values())
        for key, each in list(self._kept.items()):
            if each.task is None and each is not spared and (len(self._kept) > KEPT_MOST or size > BYTES_MOST):
                size -= self._kept.pop(key).size
