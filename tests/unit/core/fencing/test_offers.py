"""A name that two nodes have on an NFS server is never reported as restarted."""

from corolistener.core.fencing import offers
from corolistener.core.model.rows import Known


def test_cloned_hosts_keep_their_locks():
    names = {1: "debian", 2: "debian", 3: "n3"}
    rows = [Known(node, "", 1, 1, later=offers.build_offer_fields(True, [("/srv", name)])) for node, name in names.items()]
    rows.append(Known(4, "", 1, 1))
    assert [offers.unique_nfs_client_names(each, rows) for each in rows] == [{}, {}, {"/srv": "n3"}, {}]
