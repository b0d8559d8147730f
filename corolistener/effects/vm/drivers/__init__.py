"""One class per hypervisor, for all in which libvirt's drivers behave differently. Their methods block.

What a command needs to know without libvirt's library, such as the hook's place, is in `settings.Kind`.
"""
