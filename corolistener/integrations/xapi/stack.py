"""What every program of the stack runs, on the host's own Python 3.6 and with its standard library only.

Arguments: the run directory, the program corolistener, its settings file or '', the name that xapi has called, and its words.
The query reads the daemon's snapshot, so it works while the daemon restarts. All other calls go to `corolistener xapi call`.
The exit status is SHIFT plus xapi's code, because Python's own statuses 1 and 2 are codes too.
"""

import sys
import time

SHIFT = 100
LIMIT_S = 60
QUERY_S = 15
SUCCESS = 0
INVALID_PARAMETER = 1
SYSTEM_ERROR = 2
TRANSIENT = 3
ABSENT = 14
NOT_ROOT = 16
CLOCK_BOOTTIME = 7
AGE_MOST = 2**31 - 1


def print_liveset(run: str) -> int:
    """Print the liveset. The snapshot has the boot id, and then text and instants in turn, separated by NUL."""
    try:
        with open(run + "/xapi.liveset", "rb") as file:
            boot, *parts = file.read().split(b"\0")
    except FileNotFoundError:
        return ABSENT
    with open("/proc/sys/kernel/random/boot_id", "rb") as file:
        if file.read().strip() != boot:
            return ABSENT
    now = int(time.clock_gettime(CLOCK_BOOTTIME) * 1000)
    parts[1::2] = [b"%d" % min(AGE_MOST, max(0, now - int(instant))) for instant in parts[1::2]]
    sys.stdout.buffer.write(b"".join(parts))
    sys.stdout.buffer.flush()
    return SUCCESS


def run_xapi_call(argv: "list[str]") -> int:
    """Run the command. It prints `limit SECONDS` for more time, `print TEXT` for xapi, and at last `exit CODE`."""
    import _signal  # type: ignore[import-not-found]
    import subprocess

    def raise_interrupted(number: int, frame: object) -> None:
        raise InterruptedError("no answer in time" if number == _signal.SIGALRM else "interrupted")

    for number in (_signal.SIGALRM, _signal.SIGTERM):
        _signal.signal(number, raise_interrupted)
    child = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE)
    code = SYSTEM_ERROR
    try:
        for line in child.stdout or ():
            word, _, rest = line.decode().strip().partition(" ")
            if word == "limit":
                _signal.alarm(int(rest))
            elif word == "print":
                print(rest, flush=True)
            elif word == "exit":
                code = int(rest)
    except InterruptedError as error:
        print("corolistener:", error, file=sys.stderr)
        child.kill()
        return TRANSIENT
    return code


def main(run: str, program: str, settings: str, name: str, *words: str) -> int:
    """Return xapi's exit code."""
    import _signal
    import posix

    _signal.alarm(QUERY_S if name == "ha_query_liveset" else LIMIT_S)
    if posix.geteuid():
        print(name + ": only root may run this", file=sys.stderr)
        return NOT_ROOT
    try:
        if name == "ha_query_liveset":
            return INVALID_PARAMETER if words else print_liveset(run)
        config = ["--config", settings] if settings else []
        return run_xapi_call([program, *config, "xapi", "call", "--run", run, name, "--", *words])
    except OSError as error:
        print(name + ":", error, file=sys.stderr)
        return SYSTEM_ERROR


if __name__ == "__main__":
    sys.exit(SHIFT + main(*sys.argv[1:]))
