#!/usr/bin/env bash
# Installs podman, Docker Compose, ollama and Chromium, and runs the tests of this directory with them. Arguments are flags of go test.
# The tests have their own network, processes, mounts and store of images, so nothing of them remains, and they
# cannot reach a registry.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. test/support/packages.sh

base=$PWD/bin/containers/base.tar
node_base=$PWD/bin/containers/node.tar

# make_base FILE PACKAGE... makes the file system of an image, unless the file is newer than this script.
make_base() {
  local dir=$work/${1##*/}
  [ ! "$1" -nt test/system/containers/run.sh ] || return 0
  echo "Making ${1##*/} from Debian packages"
  private_apt "$dir/apt" "$(go env GOHOSTARCH)"
  unpack "$dir/root" coreutils dash "${@:2}"
  [ ! -e "$dir/root/usr/bin/python3" ] || ln -s python3 "$dir/root/usr/bin/python"
  tar -C "$dir/root" -cf "$dir/base.tar" .
  mkdir -p "$(dirname "$1")"
  mv "$dir/base.tar" "$1"
}

prepare() {
  need podman:podman buildah:buildah docker-registry:docker-registry runc:runc iptables:iptables ip:iproute2 unshare:util-linux curl:curl
  need "${CHROMIUM:-chromium}:chromium"
  if [ "$(id -u)" != 0 ]; then
    echo "These tests need root, for namespaces and cgroups: sudo env \"PATH=\$PATH\" make test-containers" >&2
    exit 1
  fi
  make -s bin/compose/bin/docker-compose bin/ollama/bin/ollama test/browser/node_modules
  make_base "$base" python3 python3-pip findutils grep tzdata systemd \
    gettext-base gosu nginx python3-uvicorn redis-server supervisor tini # for testdata/images
  make_base "$node_base" nodejs npm findutils
  go list -deps -test . ./cmd/weir ./test/system/containers >/dev/null # downloads the modules
}

# isolated runs as PID 1 of the new namespaces.
isolated() {
  ip link set lo up
  # A new interface gets its IPv6 address a second after its container has started, and Chromium then aborts all requests.
  [ ! -d /proc/sys/net/ipv6 ] || echo 1 >/proc/sys/net/ipv6/conf/default/disable_ipv6
  # podman keeps locks, caches and addresses here, whatever its settings are.
  for directory in /run /dev/shm /var/lib/containers /var/lib/cni; do
    mount -t tmpfs -o X-mount.mkdir none $directory
  done
  export CONTAINERS_CONF=$work/containers.conf CONTAINERS_STORAGE_CONF=$work/storage.conf
  cat >"$CONTAINERS_CONF" <<END
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=4096:4096"] # podman's are higher than some machines allow
http_proxy = false
log_driver = "k8s-file"
[engine]
runtime = "runc"
cgroup_manager = "cgroupfs"
events_logger = "file"
[network]
network_config_dir = "$work/networks"
END
  cat >"$CONTAINERS_STORAGE_CONF" <<END
[storage]
driver = "overlay"
graphroot = "$work/store"
runroot = "/run/containers/storage"
END
  trap 'podman rm --all --force --time 0 >/dev/null' EXIT # for their cgroups
  PATH=$PWD/bin/compose/bin:$PATH no_proxy='*' CONTAINERS_BASE=$base CONTAINERS_NODE_BASE=$node_base \
    CGO_ENABLED=0 go test -trimpath -count=1 -v -timeout 40m "$@" ./test/system/containers
}

if [ $$ = 1 ] && [ -n "${CONTAINERS_WORK:-}" ]; then
  work=$CONTAINERS_WORK
  isolated "$@"
else
  work=$(mktemp -d)
  # Only empty cgroups can be removed, so another podman is not disturbed.
  trap 'rm -rf "$work"; rmdir /sys/fs/cgroup/{,*/}libpod_parent{/conmon,} 2>/dev/null || true' EXIT
  prepare
  CONTAINERS_WORK=$work unshare --net --pid --fork --kill-child --mount-proc test/system/containers/run.sh "$@"
fi
