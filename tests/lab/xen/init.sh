#!/bin/busybox sh
# Pid 1 of a dom0. It replaces systemd and udev, because fork and exec are very slow under two hypervisors.
busybox mount -t devtmpfs dev /dev
busybox mount -t proc proc /proc
busybox modprobe -a virtio_pci virtio_blk virtio_net virtio_console crc32c_generic ext4 \
    xenfs xen-evtchn xen-gntdev xen-gntalloc xen-privcmd xen-blkback xen_wdt
busybox mount -t ext4 -o noatime /dev/vda /root
busybox mount -t ext4 -o noatime /dev/vdd /root/opt
# The drivers for QEMU and networks would only delay the start of libvirtd.
busybox rm -f /root/usr/lib/*/libvirt/connection-driver/*_qemu.so /root/usr/lib/*/libvirt/connection-driver/*_network.so
busybox cp -a /files/. /root
busybox mount --move /dev /root/dev
exec busybox chroot /root /bin/sh -c '
export PATH=/usr/lib/xen-4.17/bin:/usr/local/bin:/usr/sbin:/usr/bin LC_ALL=C.UTF-8
mkdir /dev/pts /dev/shm
for each in proc:/proc sysfs:/sys tmpfs:/run tmpfs:/dev/shm devpts:/dev/pts xenfs:/proc/xen; do
    busybox mount -t ${each%:*} none ${each#*:}
done
mkdir -p /run/xen /run/xenstored /run/lock /var/lib/xen /var/lib/xenstored /var/log/xen
ln -s /proc/self/fd /dev/fd
busybox hostname -F /etc/hostname
printf "link set lo up\nlink set eth0 up\naddress add $ADDRESS/24 dev eth0\n" | ip -batch -
xenstored && xen-init-dom0 && xenconsoled
exec python3 /root/agent.py'
