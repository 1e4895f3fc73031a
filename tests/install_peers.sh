#!/bin/sh
# Installs Redis and Valkey servers, Helm, kubectl, the control plane of Kubernetes, actionlint and SeaweedFS
# from conda-forge below .venv, where the Makefile finds them.
set -eu
cd "$(dirname "$0")/.."
peers=$PWD/.venv/peers
mkdir -p "$peers/bin"

# Args: the name that tests look for, the package, the program in it, and more programs that keep their names.
install() {
    command -v "$1" >/dev/null && return 0
    command -v micromamba >/dev/null || { echo "grapevine: install micromamba to get $2" >&2; exit 1; }
    micromamba create --quiet --yes --prefix "$peers/$1" --channel conda-forge "$2"
    ln -sf "$peers/$1/bin/$3" "$peers/bin/$1"
    prefix=$peers/$1
    shift 3
    for program; do ln -sf "$prefix/bin/$program" "$peers/bin/$program"; done
}

install redis-server redis-server=7.0 redis-server redis-cli redis-benchmark redis-check-aof redis-check-rdb
redis-server --version 2>/dev/null | grep -q 'v=7\.0\.' || install redis-server-7.0 redis-server=7.0 redis-server
install redis-server-6.2 redis-server=6.2 redis-server
install redis-server-7.4 redis-server=7.4 redis-server
install redis-server-8 redis-server=8.6 redis-server
install redis-server-8.8 redis-server=8.8 redis-server
install valkey-server-9 valkey-server=9.1 valkey-server valkey-server
install helm kubernetes-helm helm
install kubectl kubernetes-client kubectl
install kube-apiserver kubernetes-server=1.34 kube-apiserver kube-controller-manager kube-scheduler
install etcd etcd etcd
install actionlint actionlint actionlint
install weed seaweedfs weed
