apiVersion: kubeproxy.config.k8s.io/v1alpha1
kind: KubeProxyConfiguration
clientConnection: {kubeconfig: proxy.kubeconfig}
mode: nftables
clusterCIDR: "@POD_RANGE@"
healthzBindAddress: 10.0.2.100:10256
nodePortAddresses: [0.0.0.0/0]
oomScoreAdj: 0
# The size of the connection table belongs to the host.
conntrack: {maxPerCore: 0, min: 0, tcpEstablishedTimeout: 0s, tcpCloseWaitTimeout: 0s}
