# The steps of tests/lab/fencing/test_watchdog_orders.py, inside the guest. The daemon's unit runs /run/daemon.
units='corolistener.service corolistener-keeper.service'
place=/etc/systemd/system
trace=/sys/kernel/tracing

mount -t tracefs none $trace
echo 1 >$trace/events/watchdog/enable
cp $place/corolistener*.service /tmp

runs() { echo "$*" >/run/daemon; }
await_holder() { until [ "$(pgrep -c -x -P 1 watchdog-holder)" = 1 ]; do sleep 0.2; done; }
await_failure() { until systemctl --quiet is-failed corolistener; do sleep 0.2; done; }

begin() {
    runs "exec $python -S -m lab.guest_orders $1"
    cp /tmp/corolistener*.service $place
    systemctl daemon-reload
    systemctl start corolistener || echo "story: the daemon does not start"
    [ -n "$1" ] || await_holder
    echo >$trace/trace
    runs "exec $python -S -c 'import missing' 2>/dev/null"
}

# The kernel traces each start, feed, new timeout and stop of the device.
report() { echo "story: $1: touched=$(grep -c ' watchdog_' $trace/trace) $(cat /sys/class/watchdog/watchdog0/state)"; }

daemon_hangs() { :; }
daemon_cannot_import() { systemctl restart corolistener; }
daemon_exits_78() {
    runs 'exit 78'
    systemctl restart corolistener
    await_failure
}

step_stop() { systemctl stop 'corolistener*'; }
step_kill() {
    systemctl kill --signal=KILL 'corolistener*'
    pkill -KILL -f 'corolistener|python'
    pkill -TERM watchdog
}
step_upgrade() {
    systemctl daemon-reload
    systemctl try-restart $units
}
step_remove() {
    systemctl stop $units
    rm $place/corolistener*.service
    systemctl daemon-reload
}

# play FAULT STEP...
play() {
    begin
    "daemon_$1"
    shift
    for step; do "step_$step"; done
    report "$*"
}
