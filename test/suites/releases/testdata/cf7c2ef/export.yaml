nodeprofiles:
  default:
    image name: debian
    kernel:
      args:
        - quiet
    ipmi:
      username: admin
      # password is set; it is not shown
  gpu:
    profiles:
      - default
    reseed: always
nodes:
  all:
    comment: every setting
    profiles:
      - default
      - gpu
    cluster name: hall
    network devices:
      default:
        hwaddr: "52:54:00:00:00:10"
        ipaddr: 10.1.0.30
        type: ethernet
        device: eno1
        netmask: 255.255.255.0
        gateway: 10.1.0.253
        ipaddr6: fd00:1::30
        prefixlen6: 56
        gateway6: fd00:1::1
        mtu: 9000
        onboot: true
        tags:
          DNS1: 10.1.0.53
          route1: 10.9.0.0/16,10.1.0.252
    primary network: default
    image name: debian:1
    kernel:
      version: 6.1.0-9-test
      args:
        - ~quiet
        - nosmt
    init: /sbin/init
    root: tmpfs
    system overlay:
      - issue
    runtime overlay:
      - ~chrony
    ipmi:
      ipaddr: 10.3.0.30
      netmask: 255.255.255.0
      gateway: 10.3.0.254
      username: root
      # password is set; it is not shown
      port: 6230
      interface: lanplus
      tags:
        vlan: 30
        slot: "3"
      escapechar: "^"
      write: true
      template: ipmitool.tmpl
    tags:
      reseed: tag
    resources:
      reseed:
        why:
          - 1
          - "<a>"
    disks:
      /dev/sda:
        wipe_table: true
        partitions:
          scratch:
            number: 1
            size_mib: 1024
            start_mib: 2
            type_guid: "0fc63daf-8483-4772-8e79-3d69d8477de4"
            guid: "11111111-2222-4333-8444-555555555555"
            wipe_partition_entry: true
            should_exist: true
            resize: true
    filesystems:
      /dev/disk/by-partlabel/scratch:
        format: xfs
        path: /scratch
        wipe_filesystem: true
        label: scratch
        uuid: "66666666-7777-4888-9999-000000000000"
        options:
          - "-K"
        mount_options: noatime
    rack: r2
    switch_port: Gi1/0/7
    reseed: "30m"
    upload_limit: 100000000
    group: blue
    asset key: "4711"
  n1:
    profiles:
      - default
    network devices:
      default:
        hwaddr: "52:54:00:00:00:01"
        ipaddr: 10.1.0.11
    ipmi:
      # password is set; it is not shown
    reseed: until-rollout-done
  n2:
    profiles:
      - default
    network devices:
      default:
        hwaddr: "52:54:00:00:00:02"
        ipaddr: 10.1.0.12
    kernel:
      version: "5.14"
    reseed: "1h"
  unsorted:
    network devices:
      a: {}
      z:
        ipaddr: 10.2.0.9
  waiting:
    profiles:
      - default
    network devices:
      default:
        ipaddr: 10.1.0.51
    discoverable: "2026-12-25T22:32:44Z"
networks:
  boot:
    subnet: 10.1.0.0/24
    gateway: 10.1.0.254
    dns:
      - 10.1.0.53
    domain: hall.test
    dhcp: full
    discovery: 10.1.0.200-10.1.0.220
  storage:
    subnet: 10.2.0.0/24
    dhcp: "off"
cluster:
  authorized_keys:
    - ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIACWFjtNL8smF4UU2BJdi8z2nv2HRGFo+WDm7/LEjADc admin
  seeding:
    node_upload: 125000000
    origin_upload: 5000000000
    pause_file: /run/job
    pause_command: pgrep job
