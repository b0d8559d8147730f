"""Ordinary commands in a random order, on real nodes. After each burst of them, the machines must be as their user expects.

    a: snap s1 &0.2 migrate n2; stop | host: libvirtd n1 / a: start

A walk consists of bursts (/). A burst has a lane (|) for each VM, and one for the hosts; its lanes run at once. `;` waits for
the end of a step, and `&0.2` only for 0.2 s. `drawing` makes bursts, `commands` types them, `model` says what may result,
`looking` asks QEMU, libvirt and the daemons, and `judge` compares the two.
"""
