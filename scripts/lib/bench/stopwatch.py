"""Measures the run time of whole processes. The commands alternate, so that other load on the machine affects all alike.

They run at a real-time priority. At an ordinary one, the slower program would wait more often on a busy machine.

This is a separate program that uses only the standard library, because it runs on a node. Arguments: COUNT, then commands
separated by `--`. It prints a JSON list with the wall times of each command in ms. With `--processor` before COUNT, it prints
their processor times, user and system together.
"""

import json
import os
import sys
import time


def once(argv: list[str], quiet: list[tuple[int, int, str, int, int]], processor: bool) -> float:
    """Return the milliseconds from the spawn of the process until it is reaped, or those of its processor time."""
    begin = time.perf_counter()
    _, status, usage = os.wait4(os.posix_spawnp(argv[0], argv, os.environ, file_actions=quiet), 0)
    took = (time.perf_counter() - begin) * 1000
    if status:
        sys.exit(f"{' '.join(argv)}: exit status {os.waitstatus_to_exitcode(status)}")
    return (usage.ru_utime + usage.ru_stime) * 1000 if processor else took


def main() -> None:
    """Run the program."""
    processor = sys.argv[1] == "--processor"
    count, *words = sys.argv[2:] if processor else sys.argv[1:]
    commands: list[list[str]] = [[]]
    for word in words:
        if word == "--":
            commands.append([])
        else:
            commands[-1].append(word)
    os.sched_setscheduler(0, os.SCHED_RR, os.sched_param(1))
    quiet = [(os.POSIX_SPAWN_OPEN, fd, "/dev/null", os.O_WRONLY, 0) for fd in (1, 2)]
    for command in commands:
        once(command, quiet, processor)  # the first run reads from the disk, so it does not count
    rounds = [[once(command, quiet, processor) for command in commands] for _ in range(int(count))]
    print(json.dumps(list(zip(*rounds, strict=True))))


if __name__ == "__main__":
    main()
