"""The programs that xapi runs from its directory of cluster stacks (docs/coming-from/vmmanager-cman-xen.md#xapi).

| program | what it does | exit codes besides 0 |
|---|---|---|
| `ha_set_pool_state init` | writes a new state file for the generation in xhad.conf | 15 the stack is started, 8 |
| `ha_set_pool_state invalid`, `active` | changes the pool state; `invalid` ends the stack on all hosts | 8, 9 |
| `ha_start_daemon` | returns when the host is online | 15, 4, 8, 10, 11, 12, 13, 18 (core/xapi/starting) |
| `ha_stop_daemon` | disarms, leaves the liveset and closes the state file | 4 |
| `ha_query_liveset` | prints the liveset | 14 the stack is not started |
| `ha_propose_master` | prints TRUE if the host has the master lock, else FALSE | 14, 17 not online |
| `ha_disarm_fencing` | returns when the watchdog is stopped and the other hosts know that | 14, 17, 4 |
| `ha_set_excluded` | marks the host's slot; an online host then fences itself | 8, 9, 11 |
| `ha_clear_excluded` | removes the mark | 8, 9, 11 |
| `ha_set_host_weight CLASS N` | checks its arguments, and has no effect | |

Any program may also end with 1 (a wrong argument), 2 (a system error), 3 (no daemon answers, or the deadline is over), 6
(xhad.conf cannot be read), 7 (it is invalid), 16 (not root) or 127 (a signal, a bug, or no `python3`). The reason is one line
on stderr. The deadline is 15 s for the query, the join timeout plus 120 s for the start, and 60 s for the others. Programs may
run in parallel. The query answers without the daemon; all other calls wait 15 s for a restarting daemon.

| code of `ha_start_daemon` | cause, and remedy |
|---|---|
| 4 | No watchdog. Load one, or add fence agents. With `[fencing] watchdog = "off"`, a lost host waits for `fence --confirm`. |
| 7 | xhad.conf is invalid, has other addresses than corosync's nodelist, or has timeouts below our lease or watchdog. |
| 8, 10, 11 | The state file is unreadable, of another generation, or says that HA is disabled. |
| 12 | Not all hosts have started while HA was being enabled. |
| 13 | The host has booted without a majority. Start more hosts, or use `corolistener recover --without NODE`. |
| 18 | The host is excluded. Start another host first, or run `ha_clear_excluded`. |

| stage | the query says | the watchdog | for the other hosts |
|---|---|---|---|
| offline | 14 | is stopped | no change |
| starting | Starting | is armed just before the host joins | no change |
| online | Online | resets the host if it has no lease | live |
| disarmed | Online | is stopped | live, and never fenced |
| stopped, excluded | 14 | is stopped | dead, by the proof `farewell` |
| fencing | Online | resets the host within 2 s | live until there is a proof |

A restart of the daemon changes nothing. `systemctl stop corolistener` disarms the host until the next daemon runs, and the host
stays live. `statefile_access` is TRUE while the host's last write was read back. A state file that is damaged or of another
generation gives `statefile_corrupted`, and is not written.

| difference | xhad | corolistener |
|---|---|---|
| a cut-off host is disarmed | it stops its watchdog | the call fails, and the host is reset |
| a disarmed host is lost | it is dead after the timeouts | it is live until it boots, or until `fence --confirm` |
| restarts of xapi | counted over a day | forgotten after one good health check |
| `heartbeat_latency` | about HeartbeatInterval | shorter, so xapi's graph is negative |
| `network_bonding_error` | | not for bonds of Open vSwitch |

xhad.conf is read at every start. It may have 64 hosts, with IPv4 or IPv6 addresses, and parameters of up to 86400. Missing
parameters have xhad's defaults. A start sets the watchdog to HeartbeatWatchdogTimeout, 600 s at most, or to the device's own
limit. Agents wait for HeartbeatTimeout, and hosts ignore poison requests. `[fencing] watchdog_timeout_ms` selects *fast timers*
instead. UDPport, HeartbeatInterval, HeartbeatInterface, StateFileWatchdogTimeout and XapiLicenseCheckTimeout have no effect.
"""
