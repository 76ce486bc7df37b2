apiVersion: v2
name: overlayd
description: A pod network with NetworkPolicy, which containers on Docker and Podman hosts can join
version: 0.9.0
appVersion: 0.9.0
keywords: [cni, network, vxlan]
