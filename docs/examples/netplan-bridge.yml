# The bridge vmbr0 with netplan. This was not run on Ubuntu.
# Edit the card's file in /etc/netplan: the address, the route and any `nameservers` move to the bridge.
# `netplan generate` names any mistake. Then reboot the host.
network:
  version: 2
  ethernets:
    eno1: {}
    # Only for mirrors: their direct cable. Its address must stay while the other host is off.
    # eno2: {addresses: [10.0.0.1/24], ignore-carrier: true, optional: true}
  bridges:
    vmbr0:
      interfaces: [eno1]
      macaddress: "52:54:00:12:34:56"  # the card's, as `ip link show eno1` prints it
      addresses: [192.0.2.1/24]
      routes: [{to: default, via: 192.0.2.254}]
      parameters: {stp: false, forward-delay: 0}
