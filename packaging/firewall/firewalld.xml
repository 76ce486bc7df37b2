<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>overlayd</short>
  <description>Gossip and container traffic between the hosts of a cluster</description>
  <port protocol="tcp" port="7946"/>
  <port protocol="udp" port="7946"/>
  <port protocol="udp" port="4789"/>
  <port protocol="udp" port="4799"/>
</service>
