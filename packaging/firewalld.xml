<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Samara controller</short>
  <description>Boots cluster nodes from the network. Enable it in the zone of the boot network.</description>
  <port protocol="tcp" port="53"/>   <!-- DNS -->
  <port protocol="udp" port="53"/>   <!-- DNS -->
  <port protocol="udp" port="67"/>   <!-- DHCP -->
  <port protocol="udp" port="69"/>   <!-- TFTP -->
  <port protocol="udp" port="123"/>  <!-- NTP, by chrony -->
  <port protocol="udp" port="547"/>  <!-- DHCPv6 -->
  <port protocol="udp" port="4011"/> <!-- proxy DHCP -->
  <port protocol="tcp" port="7600"/> <!-- API and Raft -->
  <port protocol="tcp" port="7601"/> <!-- boot scripts, kernels and initramfs -->
  <port protocol="tcp" port="7602"/> <!-- BitTorrent -->
  <port protocol="tcp" port="7603"/> <!-- gossip -->
  <port protocol="udp" port="7603"/> <!-- gossip -->
  <port protocol="tcp" port="7604"/> <!-- dashboard -->
</service>
