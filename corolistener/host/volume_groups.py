"""Asks LVM whose a volume group is. Nothing is changed, and no mirror is opened. Blocks, and raises EffectError."""

import hashlib
import subprocess

from corolistener.errors import EffectError
from corolistener.host import lvm_filter
from corolistener.host.programs import ENVIRONMENT

OUR_TAGS = "corolistener."
PLAIN_REPORTS = (
    'report { output_format="basic" prefixes=0 columns_as_rows=0 compact_output=0 compact_output_cols="" '
    'list_item_separator="," } log { report_command_log=0 command_names=0 prefix="  " }'
)
"""LVM's defaults for the form of a report. A user's lvm.conf may ask for another form, such as JSON."""
IDENTIFYING = (("vgs", "vg_uuid,vg_tags"), ("lvs", "lv_uuid,lv_tags"))
"""The reports that `fingerprint_from_reports` needs, with | between their fields."""


def list_usable() -> list[str]:
    """Return the groups that LVM lets this machine use."""
    return _run_lvm_report("vgs", "vg_name").split()


def why_not_own(group: str) -> str:
    """Return how LVM marks a group as that of other hosts, or ''."""
    for line in _run_lvm_report("vgs", "vg_name,vg_attr,vg_systemid", "--foreign", "--shared").splitlines():
        name, _, rest = line.strip().partition("|")
        attributes, _, owner = rest.partition("|")
        if name != group:
            continue
        if attributes[5:6] in ("s", "c"):
            return "is shared between hosts"
        if attributes[2:3] == "x":
            return "is exported"
        if owner and group not in list_usable():
            return f"belongs to the host {owner}"
    return ""


def fingerprint_from_reports(of_group: str, of_volumes: str) -> str:
    """Return a value that is equal on all hosts that see one group.

    Hosts that were cloned from one disk have the same UUID too. Their mirrors tell them apart, or an operator's tag.
    """
    uuid, _, tags = of_group.strip().partition("|")
    own_tags = [each for each in tags.split(",") if each.startswith(OUR_TAGS)]
    volumes = [line.strip().partition("|")[0] for line in of_volumes.splitlines() if OUR_TAGS in line]
    if not uuid:
        return ""
    return hashlib.sha256(" ".join([uuid, *sorted(own_tags), *sorted(volumes)]).encode()).hexdigest()[:16]


def read_fingerprint(group: str | None) -> str:
    """Return the group's fingerprint, or '' without a group or if LVM fails."""
    if group is None:
        return ""
    try:
        return fingerprint_from_reports(*(_run_lvm_report(verb, fields, group) for verb, fields in IDENTIFYING))
    except EffectError:
        return ""


def _run_lvm_report(verb: str, fields: str, *more: str) -> str:
    config = PLAIN_REPORTS
    if not lvm_filter.hides_mirrors():
        config += f" devices {{ filter = [ {lvm_filter.RULE} ] }}"
    words = ["lvm", verb, "--readonly", "--noheadings", "--separator", "|", "--options", fields, "--config", config, *more]
    try:
        done = subprocess.run(words, capture_output=True, text=True, env=ENVIRONMENT, timeout=lvm_filter.LIMIT_S, check=False)
    except (OSError, subprocess.TimeoutExpired) as error:
        raise EffectError("lvm", str(error)) from None
    if done.returncode and not done.stdout:
        raise EffectError(verb, " ".join(done.stderr.split()))
    return done.stdout
