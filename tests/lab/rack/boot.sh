# Pid 1 of a computer of the rack, until it starts systemd. Arguments: the host name, and the last byte of its addresses.
# /media is the root of the machine that runs the rack, read-only. Only parts of it stay mounted.
set -eu
name=$1 number=$2
export PATH=/usr/local/sbin:/usr/sbin:/usr/bin
busybox mount --bind "${0%/*}" /mnt
. /mnt/facts
[ ! -e /mnt/firmware_s ] || sleep "$(cat /mnt/firmware_s)"
mkdir -p "$checkout" /lib/modules
product=/mnt/product
[ ! -d "$product-$name" ] || product=$product-$name
busybox mount --bind "$product" "$checkout"
busybox mount --bind "/media$venv" "$checkout/.venv"
if [ "$python" != /usr ]; then
    mkdir -p "$python"
    busybox mount --bind "/media$python" "$python"
fi
busybox mount --bind "/media$kernel/usr/lib/uml/modules" /lib/modules
busybox umount -l /media

if [ ! -e /etc/systemd/system/rack.service ]; then
    echo "$name" >/etc/hostname
    cp /mnt/hosts /etc/hosts
    systemd-id128 new >/etc/machine-id
    echo "InitiatorName=iqn.2001-04.example.rack:$name" >/etc/iscsi/initiatorname.iscsi
    # All computers share one image. Each enables only the services of its role.
    cd /etc/systemd/system
    rm -rf timers.target.wants getty.target.wants default.target.wants
    cd multi-user.target.wants
    rm -f ceph* corosync* e2scrub* libvirt* nfs-ganesha* nfs-server* rbdmap* smart* ssh* tgt*
    cat >../rack.service <<END
[Unit]
After=multi-user.target
[Service]
Environment=HOME=/root LANG=C.UTF-8
ExecStart=busybox nc -ll -p 7 -e /bin/sh
END
    cat >../rack-admin.socket <<END
[Socket]
ListenStream=8
END
    cat >../rack-admin.service <<END
[Service]
ExecStart=/lib/systemd/systemd-socket-proxyd /run/corolistener/admin
LogLevelMax=crit
END
    mkdir ../graphical.target.wants
    ln -s ../rack.service ../rack-admin.socket ../graphical.target.wants
    sync
fi

# User-Mode Linux's own /dev/watchdog needs a program outside. Its default is nowayout, unlike that of Debian's usual kernel.
# A panic resets the computer at once. The kernel's own restart would keep the network's ports open.
modprobe softdog nowayout=0 soft_panic=1
ln -sf /dev/watchdog[0-9] /dev/watchdog

ip -batch - <<END
link add vmbr0 type bridge forward_delay 0
link set vec0 master vmbr0 up
link set vmbr0 up
link set vec1 up
link set vec2 up
address add $net0.$number/24 dev vmbr0
address add $net1.$number/24 dev vec1
address add $net2.$number/24 dev vec2
END
cd /
exec /lib/systemd/systemd
