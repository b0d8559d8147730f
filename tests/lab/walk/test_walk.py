"""One short walk, which shows that scripts/walk works."""

from lab.walk.walk import walking


def test_a_short_walk_has_no_findings_but_the_planted_ones(machine_can):
    """The first burst has a destroy just after a migration and its return, which must not count as a crash."""
    with walking(2) as walk:
        walk.model.vms["a"].known["title"] = "never set"
        walk.model.vms["b"].counts = walk.model.vms["b"].counts._replace(starts=0)
        walk.judge_quiet_moment("nothing", limit_s=0)
        assert [each.split(": ")[1] for each in walk.findings] == ["a", "b"]
        walk.findings.clear()

        walk.play("a: migrate n2; migrate n1; destroy | c: migrate n2; vmigrate n1+p; destroy")
        walk.play_random_bursts(seed=1, count=2)
    assert not walk.findings
