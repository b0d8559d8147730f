"""Which hosts see the same volume group."""

from corolistener.host.volume_groups import fingerprint_from_reports

GROUP = "  vlJdJg-XMJs-6vY0-yIir-kEdR-2w6R-AxKBw8|"


def test_a_users_changes_do_not_hide_a_common_group():
    assert fingerprint_from_reports(f"{GROUP}\n", "") == fingerprint_from_reports(f"{GROUP}backup\n", "  X6eCCC|\n")


def test_clones_differ_by_their_mirrors_or_by_a_tag():
    assert fingerprint_from_reports(GROUP, "  X6eCCC|corolistener.mirror=1\n") != fingerprint_from_reports(
        GROUP, "  N1ERxx|corolistener.mirror=1\n"
    )
    assert fingerprint_from_reports(GROUP, "") != fingerprint_from_reports(f"{GROUP}corolistener.n2", "")
