#!/bin/bash
# Usage, in the sandbox: kubelet.sh
#
# Makes the sandbox a Kubernetes node with a scheduler, DNS, Services and three volumes. The programs are in /scratch/bin.
set -euo pipefail
cd /scratch

serve() {
    setsid --fork "$@" &>"$1.log"
}

# The kubelet insists on these kernel settings. It sees them in plain files, and the kernel keeps its own.
for setting in vm/overcommit_memory=1 vm/panic_on_oom=0 kernel/panic=10 kernel/panic_on_oops=1 \
    kernel/keys/root_maxkeys=1000000 kernel/keys/root_maxbytes=25000000; do
    file=$(mktemp)
    echo "${setting#*=}" >"$file"
    mount --bind "$file" "/proc/sys/${setting%=*}"
done
echo 1 >/proc/sys/net/ipv4/ip_forward

cat >containerd.toml <<EOF
version = 2
root = "/scratch/containerd"
[plugins."io.containerd.grpc.v1.cri"]
disable_cgroup = true
disable_apparmor = true
restrict_oom_score_adj = true
sandbox_image = "localhost/pause:1"
cni = { bin_dir = "/usr/lib/cni", conf_dir = "/scratch/cni" }
EOF
mkdir cni
cat >cni/pods.conflist <<EOF
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "subnet": "198.18.1.0/24", "routes": [{"dst": "0.0.0.0/0"}]}}
]}
EOF
serve containerd --config containerd.toml
ctr --connect-timeout 120s version

cat >kubelet.yaml <<EOF
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
address: 198.18.0.1
authentication: {anonymous: {enabled: true}, webhook: {enabled: false}}
authorization: {mode: AlwaysAllow}
protectKernelDefaults: true
cgroupsPerQOS: false
enforceNodeAllocatable: []
localStorageCapacityIsolation: false
oomScoreAdj: 0
failSwapOn: false
evictionHard: {memory.available: 1Mi}
imageGCHighThresholdPercent: 100
podLogsDir: /scratch/pods
resolvConf: ""
clusterDNS: [198.18.0.1]
clusterDomain: cluster.local
EOF
serve kubelet --config kubelet.yaml --kubeconfig kubeconfig --root-dir /scratch/kubelet \
    --hostname-override 198.18.0.1 --node-ip 198.18.0.1
serve kube-scheduler --kubeconfig kubeconfig --secure-port 0 --leader-elect=false
serve kube-proxy --kubeconfig kubeconfig --hostname-override 198.18.0.1 --oom-score-adj 0 --conntrack-max-per-core 0 \
    --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0

# These are the cache times of a cluster from kubeadm. A name in the file `pinned` keeps its address for as long as a test needs.
touch pinned
cat >Corefile <<EOF
cluster.local {
    bind 198.18.0.1
    hosts /scratch/pinned {
        ttl 30
        reload 1s
        fallthrough
    }
    kubernetes cluster.local {
        kubeconfig /scratch/kubeconfig test
        ttl 30
    }
    cache 30
}
EOF
serve coredns -conf Corefile

for number in 0 1 2; do
    mkdir -p "volumes/$number"
    cat <<EOF
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: volume-$number}
spec:
  capacity: {storage: 8Gi}
  accessModes: [ReadWriteOnce]
  claimRef: {namespace: test, name: data-lockstep-$number}
  local: {path: /scratch/volumes/$number}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: Exists}]}]}}
EOF
done | kubectl create --validate=false --filename -
