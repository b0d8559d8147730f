"""The simulator: runs whole clusters in virtual time, injects faults and checks the safety rules.

The simulator drives the real engine and core. All external systems are simulated, so this package uses neither `effects` nor
`daemon`, and never reads the real clock.
"""
