"""The entry point. `python -m corolistener` is the same program as `corolistener`.

scripts/corolistener starts this file with SIGINT blocked, and without Python's `site` setup, so installed packages are not on
sys.path yet.
"""

import _signal  # type: ignore[import-not-found]  # `signal` takes longer to import than `corolistener -l` takes to run
import sys

if _signal.getsignal(_signal.SIGINT) is _signal.default_int_handler:
    _signal.signal(_signal.SIGINT, _signal.SIG_DFL)  # Ctrl-C during the imports exits at once, without a traceback
_signal.pthread_sigmask(_signal.SIG_UNBLOCK, (_signal.SIGINT,))
# Python sets a standard stream to None if its descriptor is closed at startup.
sys.stdout = sys.stdout or open("/dev/null", "w")  # noqa: SIM115
sys.stderr = sys.stderr or open("/dev/null", "w")  # noqa: SIM115
if sys.flags.no_site:
    sys.path.append(__file__.rpartition("/corolistener/")[0])
    if __file__.startswith("/usr/lib/"):  # installed as a Debian package, so the dependencies are Debian packages too
        sys.path.append("/usr/lib/python3/dist-packages")
    elif "-packages/" not in __file__:  # a checkout, so the dependencies are in its virtual environment
        sys.path.append("{}/lib/python{}.{}/site-packages".format(sys.executable.rpartition("/bin/")[0], *sys.version_info))
if "run" in sys.argv or "let-go" in sys.argv or "keeper" in sys.argv:
    from corolistener.cli import restart_priority

    restart_priority.boost_if_restarting(sys.argv[1:])

from corolistener.cli import main  # noqa: E402

status = main()
if detached := sys.modules.get("corolistener.host.threads"):
    detached.skip_thread_cleanup_at_exit(status)

import gc  # noqa: E402 - `-l` has exited before

gc.freeze()  # otherwise the exit searches all modules for garbage, which takes a sixth of a short command's time
sys.exit(status)
