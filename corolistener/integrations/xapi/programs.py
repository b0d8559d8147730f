"""The files of the stack's directory. xapi gives its programs no environment but PATH, so they contain all paths."""

import shlex
from pathlib import Path

from corolistener.integrations.xapi import stack

NAME = "corolistener"
ROOT = "/usr/libexec/xapi/cluster-stack"
PROGRAMS = (
    *("ha_set_pool_state", "ha_start_daemon", "ha_stop_daemon", "ha_query_liveset", "ha_propose_master", "ha_disarm_fencing"),
    *("ha_set_excluded", "ha_clear_excluded", "ha_set_host_weight"),
)
SUPPORTED_SRS = b"lvmoiscsi lvmohba lvmofcoe nfs linstor\n"
LAUNCHER = """\
#!/bin/sh
# Written by `corolistener xapi install`. Every end that is no code of xapi's table becomes 127.
trap 'kill $! 2>/dev/null; exit 127' HUP INT QUIT PIPE ALRM TERM USR1 USR2 XCPU XFSZ
case $0 in */*) here=${0%%/*} ;; *) here=. ;; esac
python=%(python)s
[ -x "$python" ] || python=python3
"$python" -I -S "$here/stack.py" %(words)s "$@" &
wait $!
code=$(($? - %(shift)d))
[ $code -ge 0 ] && [ $code -le 19 ] && exit $code
exit 127
"""


def stack_files(run: str, program: str, settings: str) -> dict[str, tuple[bytes, int]]:
    """Return the content and the mode of each file, by name."""
    found = {"stack.py": (Path(stack.__file__).read_bytes(), 0o644), "ha_supported_srs": (SUPPORTED_SRS, 0o644)}
    python = shlex.quote(str(Path(program).with_name("python3")))  # a host of xapi may have no other
    for name in PROGRAMS:
        text = LAUNCHER % {"words": shlex.join((run, program, settings, name)), "shift": stack.SHIFT, "python": python}
        found[name] = text.encode(errors="surrogateescape"), 0o755
    return found
