# The story of tests/lab/fencing/test_watchdog_systemd.py, told inside the guest. What never comes ends with the guest's own limit.
dog=/sys/class/watchdog/watchdog0/state

count() { grep -c -- "$1" /run/told; }
await() { until [ "$(count "$1")" -ge "$2" ]; do sleep 1; done; }
fed() { await '^fed' $(($(count '^fed') + 3)); }
kept() { ls /run/corolistener | grep -c holder; }
say() {
    echo "story: $1: opened=$(count adopted=no) adopted=$(count adopted=yes) kept=$(kept) $(cat $dog)"
}

fed
say armed
journalctl --priority=warning --unit=corolistener --output=cat | sed 's/^/story: warning: /'
journalctl --unit=corolistener --output=cat | grep -c '^watchdog mode=required ' | sed 's/^/story: lines about the watchdog: /'
systemctl kill --kill-who=main --signal=KILL corolistener.service
await adopted=yes 1
fed
say killed
systemctl restart corolistener.service
await adopted=yes 2
fed
say restarted
systemctl stop corolistener.service
await disarmed 1
while [ "$(kept)" != 0 ]; do sleep 0.2; done
say stopped
busybox poweroff -f
