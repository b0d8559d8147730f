"""The simulator's pair with real mirrors: the effect, the handler, LVM and DRBD run on two kernels.

The ring, the watchdogs and libvirt stay simulated. So a story, or a random run, can be played on either kind of DRBD.
"""
