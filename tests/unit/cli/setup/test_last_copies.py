"""Which host of a simulated pair may be taken away."""

import pytest
from searches.sequences.reader import diagnosis_of

from corolistener.cli.setup import last_copies
from unit.diagnosis.test_mirrors import after


@pytest.mark.parametrize(
    ("story", "needed"),
    [
        ((), []),
        (("fault mirror-cut n1",), [1]),
        (("fault mirror-disk-fails n1",), [2]),
        (("kill n1",), [2]),
        (("fault mirror-cut n1", "advance 20s", "kill n1"), [1]),
    ],
)
def test_only_the_last_current_copy_holds_its_host(story, needed):
    mirrors = diagnosis_of(after(*story, "advance 60s").w.daemons[2])["mirrors"]
    assert [node for node in (1, 2, 3) if last_copies.why_host_is_needed(mirrors, node, "it")] == needed
    assert [node for node in (1, 2, 3) if last_copies.describe_leftover_data(mirrors, node, "it")] == [1, 2]
