# Packs the tree that rpm/build has made. rpm 4.11 must be able to read the result.
%global _binary_payload w3.xzdio
%global _binary_filedigest_algorithm 8
%global _rpmformat 4
%global _build_id_links none
%global __spec_install_post %{nil}
%global _build_name_fmt %%{NAME}-%%{VERSION}-%%{RELEASE}.%%{ARCH}.rpm
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1
%global units corolistener.service corolistener-web.service
%global stack /usr/libexec/xapi/cluster-stack/corolistener

Name: corolistener
Version: %{given_version}
Release: 1
Summary: High availability for clusters of virtual machines on corosync
License: BSD-3-Clause and Python-2.0 and Apache-2.0 and MIT and LGPL-2.1-or-later and LGPL-3.0-or-later and others
Group: System Environment/Daemons
AutoReqProv: no
Requires: corosync >= 3.1.3
Suggests: corosync-qdevice, drbd-utils, lvm2, qemu-img

%description
corolistener is a companion daemon of corosync and runs on every node. The
daemons agree on one master, and start the virtual machines of a lost node on
other nodes after a proof that they run nowhere else. They can also be the
cluster stack of xapi.

The package has its own Python. It starts nothing: the node needs its settings
first.

%install
cp -a "%{tree}/." "%{buildroot}"

%pre
# The same function as in debian/corolistener.preinst.
refuse_to_skip_a_release() {
    [ -d /run/systemd/system ] || return 0
    # A daemon that has failed has not left the cluster: the keeper may hold its VMs.
    case $(systemctl is-active corolistener.service) in
    inactive | unknown) return 0 ;;
    failed) systemctl --quiet is-active corosync.service || return 0 ;;
    esac
    case $1 in
    0.[0-7].*) found="this host runs $1" ;;
    *)
        # The level is that of the oldest member. A daemon without an answer or a lease must not block its own repair.
        status=$(timeout 20 corolistener -l --json 2>/dev/null) || return 0
        case $status in
        *'"level": '[1-9],*'"valid": true'*) ;;
        *) return 0 ;;
        esac
        # held_back_by has the ids of the oldest members, and the later list of nodes has their names.
        ids=${status#*'"held_back_by": ['}
        nodes=${status#*'"nodes": ['}
        names=
        for id in ${ids%%%%]*}; do
            name=${nodes#*\"id\": "${id%%,}",*\"name\": \"}
            names=${names:+$names, }${name%%%%\"*}
        done
        found="another member runs a release before 0.8.0${names:+ ($names)}"
        ;;
    esac
    echo "corolistener: not upgraded: $found, and this package works only beside 0.8.0 or later.
To keep the VMs running, install 0.8.0 on all hosts, one after the other, also on a third machine without VMs.
Then install this package.
Or make a cold upgrade, which shuts the VMs down. First repair the daemon of a held host: step 1 would reset it.
In xapi mode, first disable HA. Finish each step on all hosts before the next:
  1. systemctl stop corolistener corosync
  2. install this package
  3. systemctl start corosync corolistener
If other hosts run this package already, install 0.8.0 and then this package on this host only.
In that case, make no cold upgrade, and do not stop the daemon: it would hang." >&2
    return 1
}
# rpm does not pass the installed version, and a scriptlet should not ask rpm.
if [ "$1" -gt 1 ]; then
    for record in /usr/lib/corolistener/lib/python3*/site-packages/corolistener-*.dist-info; do
        installed=${record##*/corolistener-}
        refuse_to_skip_a_release "${installed%%.dist-info}" || exit 1
    done
fi
# The daemon opens its client socket to this group. Only corolistener-web.service has it. systemd 219 cannot make its user.
getent group corolistener-web >/dev/null || groupadd --system corolistener-web || :
getent passwd corolistener-page >/dev/null || useradd --system --user-group --home-dir / --shell /sbin/nologin corolistener-page || :

%post
if [ -d /run/systemd/system ]; then
    systemd-tmpfiles --create /usr/lib/tmpfiles.d/corolistener.conf || :
    systemctl daemon-reload || :
fi

%posttrans
# The installed hook of libvirt has the version of the program. So have xapi's programs, if they were written for other paths.
if [ -e /etc/libvirt/hooks/qemu.d/corolistener ] || [ -e /etc/libvirt/hooks/libxl.d/corolistener ]; then
    /usr/bin/corolistener hooks install || :
fi
if [ -e %{stack}/ha_query_liveset.rpmnew ]; then
    /usr/bin/corolistener xapi install && rm %{stack}/*.rpmnew || :
fi
# The next process takes everything over. A stop before the upgrade would move the VMs and the master to other nodes.
if [ -d /run/systemd/system ]; then
    # The running keeper holds the VMs if the new daemon fails. That daemon restarts it once it has a lease.
    if systemctl --quiet is-active corolistener-keeper.service; then
        install -D -m 600 /dev/null /run/corolistener/keeper.outdated || :
    fi
    systemctl try-restart %{units} || :
fi

%preun
[ "$1" = 0 ] || exit 0
if [ -d /run/systemd/system ]; then
    systemctl stop %{units} corolistener-keeper.service || :
fi
systemctl --no-reload disable corolistener.service corolistener-web.service >/dev/null 2>&1 || :
# Without the program, libvirt's hook would refuse to start VMs.
for hook in /etc/libvirt/hooks/qemu.d/corolistener /etc/libvirt/hooks/libxl.d/corolistener; do
    { read -r _ && read -r mark; } 2>/dev/null <"$hook" || continue
    case $mark in "# libvirt's qemu hook: a VM in the cluster's care"*) rm "$hook" ;; esac
done
# The host may sleep again, unless its user has changed our file.
sleep=/etc/systemd/sleep.conf.d/zz-corolistener.conf
case $(sha256sum "$sleep" 2>/dev/null) in
4fa5ae956dcc2ebed51514c6ce7bad2c8625fb79df988cb445a077c120ae4453*) rm "$sleep" ;;
esac
link=/usr/local/mgr5/sbin/corolistener
if [ "$(readlink "$link")" = /usr/lib/corolistener/bin/corolistener ]; then rm "$link"; fi

%postun
if [ -d /run/systemd/system ]; then
    systemctl daemon-reload || :
fi

%files
%defattr(-,root,root,-)
/etc/corolistener
%config(noreplace) /etc/logrotate.d/corolistener
%config(noreplace) /etc/needrestart/conf.d/corolistener.conf
/usr/bin/corolistener
/usr/lib/corolistener
/usr/lib/firewalld/services/corolistener.xml
/usr/lib/systemd/system/*
/usr/lib/tmpfiles.d/corolistener.conf
%dir %{stack}
%config(noreplace) %{stack}/ha_*
%{stack}/stack.py
/usr/share/bash-completion/completions/corolistener
%dir /usr/share/cockpit
/usr/share/cockpit/corolistener
/usr/share/corolistener
%doc /usr/share/doc/corolistener
/usr/share/licenses/corolistener
%doc /usr/share/man/*/*
