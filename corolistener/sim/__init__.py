"""The simulator: runs whole clusters in virtual time, injects faults and checks the safety rules.

The simulator drives the real engine and core. All external systems are simulated, so this package uses neither `effects` nor
`daemon`, and never reads the real clock.

A *story* is a file that the simulator plays. A *seed* determines a random run, and its *plan* is the list of faults. A *world*
is a virtual cluster, a *condition* is what a fault may wait for, and a *checker* checks a rule across all nodes.
"""
