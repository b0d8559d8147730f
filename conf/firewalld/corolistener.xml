<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>corolistener</short>
  <description>corosync's ring, corolistener, live migration and mirrors. Allow it only for the hosts of the cluster.</description>
  <port protocol="udp" port="5405-5412"/>
  <port protocol="tcp" port="5406"/>
  <port protocol="tcp" port="16514"/>
  <port protocol="tcp" port="49152-49215"/>
  <port protocol="tcp" port="7400-7599"/>
</service>
