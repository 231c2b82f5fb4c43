#!/usr/bin/env bash
# Installs qemu and a C compiler, and writes the kernel and the root file system of the guest to bin/guest/GOARCH, unless they are
# up to date. Both are made from the Debian packages of this machine's sources.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. test/support/packages.sh

# What tests run in the guest. busybox sets it up.
packages=(bash busybox-static coreutils dash e2fsprogs grep mount python3 sed util-linux)
# The RAM disk, its file system, what fwatchdog observe needs, and what tests mount. Some may be built in.
modules='brd|ext4|jbd2|mbcache|crc16|crc32c_generic|inet_diag|tcp_diag|overlay|loop'

arch=$(go env GOARCH)
case $arch in
amd64) need qemu-system-x86_64:qemu-system-x86 x86_64-linux-gnu-gcc:build-essential cpio:cpio xz:xz-utils ;;
arm64) need qemu-system-aarch64:qemu-system-arm aarch64-linux-gnu-gcc:crossbuild-essential-arm64 cpio:cpio xz:xz-utils ;;
*) echo "There is no guest for GOARCH=$arch, only for amd64 and arm64." >&2 && exit 1 ;;
esac

out=$PWD/bin/guest/$arch
mkdir -p "$out"
exec 9>"$out/lock" # go test starts several guests at once
flock 9
recipe=$(cat test/system/guest/image.sh test/support/packages.sh | sha256sum)${GUEST_LINUX:-}
[ "$recipe" != "$(cat "$out/recipe" 2>/dev/null)" ] || exit 0

echo "Downloading Debian's kernel and programs for $arch into bin/guest" >&2
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
private_apt "$work/apt" "$arch"
kernel=$(private apt-cache search --names-only "^linux-image-${GUEST_LINUX:-[0-9]+\.[0-9]+}\.[0-9].*-cloud-$arch\$" | cut -d ' ' -f 1 | sort -V | tail -n 1)
if [ -z "$kernel" ]; then
  echo "The guest needs Debian's linux-image-cloud-$arch, which this machine's package sources do not have." >&2
  exit 1
fi
unpack "$work/root" "${packages[@]}"
(cd "$work" && private apt-get download -qq "$kernel" && dpkg-deb -x ./*.deb kernel)
cp "$work"/kernel/boot/vmlinuz-* "$out/kernel"
directory=$work/root/lib/modules/${kernel#linux-image-}
mkdir -p "$directory"
find "$work/kernel" -regextype egrep -regex ".*/($modules)\.ko(\.xz)?" -exec cp {} "$directory" \;
find "$directory" -name '*.xz' -exec xz -d {} +
(cd "$work/root" && find . | cpio --quiet -o -H newc -R 0:0) >"$out/root.cpio"
echo "$recipe" >"$out/recipe"
