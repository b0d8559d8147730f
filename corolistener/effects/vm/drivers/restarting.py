"""Asks whether a restart of libvirt would disturb a VM. Blocks."""

import libvirt


def may_abort_a_job(uri: str) -> bool:
    """Return whether a VM migrates, or is being saved, dumped or backed up. If libvirt does not tell, assume so."""
    libvirt.registerErrorHandler(lambda *_: None, None)
    try:
        with libvirt.open(uri) as connection:
            domains = connection.listAllDomains(libvirt.VIR_CONNECT_LIST_DOMAINS_ACTIVE)
            return any(domain.jobInfo()[0] != libvirt.VIR_DOMAIN_JOB_NONE for domain in domains)
    except libvirt.libvirtError:  # also the answer about a VM that is arriving
        return True
