apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# The node's end of its user-space network.
address: 10.0.2.100
healthzBindAddress: 10.0.2.100
tlsCertFile: server.pem
tlsPrivateKeyFile: server.pem
authentication: {x509: {clientCAFile: ca.crt}}
resolvConf: ""
clusterDomain: kelson.internal
volumePluginDir: /var/lib/kubelet/volume-plugins
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
makeIPTablesUtilChains: false
hairpinMode: none
oomScoreAdj: 0
kubeReserved: {memory: 256Mi}
# The kubelet measures the host's whole disk, and could not pull a collected local image again.
imageGCHighThresholdPercent: 100
evictionHard: {nodefs.available: 256Mi}
