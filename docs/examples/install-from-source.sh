#!/bin/sh
# Installs corolistener without a package. Run it as root, at the top of a checkout.
# Before you change to the package, delete /opt/corolistener, /usr/local/sbin/corolistener and the files that `install -D` puts
# into /etc. They would override the package's files.
#
# For an upgrade, repeat the lines with `pip install` and `install -D`, and `systemctl daemon-reload`. Then run:
#   corolistener hooks install
#   touch /run/corolistener/keeper.outdated
#   systemctl restart corolistener
# Without systemd, run `corolistener prepare-restart` before you end the daemon, and end `corokeeper` once all daemons work.
set -eu

apt-get install corosync libcpg-dev libquorum-dev libvotequorum-dev libcmap-dev libcfg-dev python3-dev python3-venv gcc
apt-get install libvirt-dev pkg-config      # only if the node runs VMs
/usr/bin/python3 -m venv /opt/corolistener  # AppArmor denies libvirt's hook a Python outside /usr/bin
/opt/corolistener/bin/pip install --require-hashes -r constraints.txt      # the tested versions of its dependencies
/opt/corolistener/bin/pip install '.[vms]'
ln -s /opt/corolistener/bin/corolistener /usr/local/sbin/
install -D -m 644 conf/corolistener.service /etc/systemd/system/corolistener.service
install -D -m 644 conf/corolistener-keeper.service /etc/systemd/system/corolistener-keeper.service
install -D -m 644 conf/corosync.service.d/corolistener.conf /etc/systemd/system/corosync.service.d/corolistener.conf
install -D -m 644 conf/libvirt-guests.service.d/corolistener.conf /etc/systemd/system/libvirt-guests.service.d/corolistener.conf
install -D -m 644 debian/needrestart.conf /etc/needrestart/conf.d/corolistener.conf
install -D -m 644 conf/logrotate /etc/logrotate.d/corolistener
install -D -m 644 conf/tmpfiles.conf /etc/tmpfiles.d/corolistener.conf
install -d /etc/corolistener
systemctl daemon-reload
