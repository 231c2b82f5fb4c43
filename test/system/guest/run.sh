#!/usr/bin/env bash
# Runs a static program of the checkout as root in a new qemu guest, with its output and exit code. README.md has more.
#
#   CGO_ENABLED=0 go test -exec "$PWD/test/system/guest/run.sh" PACKAGE
set -euo pipefail
program=$(realpath "${1:?usage: run.sh PROGRAM [ARGUMENT...]}")
shift
checkout=$(realpath "$(dirname "$0")/../../..")
directory=$(realpath --relative-to "$checkout" .)
cd "$checkout"
test/system/guest/image.sh
arch=$(go env GOARCH)
# Both processors have instructions for AES, which hibernation uses. With cmpxchg16b, qemu 7.2 can corrupt the flags
# register, which crashes the guest's kernel.
case $arch in
amd64) cpu=x86_64 console=ttyS0 machine=(-smp 2 -cpu 'Westmere,-cx16') ;;
arm64) cpu=aarch64 console=ttyAMA0 machine=(-smp 1 -machine virt -cpu cortex-a72) ;;
esac
[ -z "${GUEST_LINUX:-}" ] || machine+=(-smp 1) # with -icount, Linux 6.1 hangs when it starts the second processor

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$work/root/src"
{
  find . \( -name .git -o -name node_modules -o -path ./bin -o -path ./dist \) -prune -o ! -type d -print
  GOARCH='' go run ./test/system/guest/programs "$arch"
} | cpio --quiet -pdm "$work/root/src"
cp test/system/guest/init "$work/root/init"
cp "$program" "$work/root/program"
"$cpu-linux-gnu-gcc" -O2 -pthread -o "$work/root/subject" testdata/hibernate/*.c

arguments=()
for argument; do
  [[ $argument = -test.testlogfile=* ]] || arguments+=("$argument") # a file of the host, for go test's cache
done
{
  printf 'export WEIR_GUEST=1 PREBUILT=1 HIBERNATE_SUBJECT=/subject GOARCH=%q\n' "$arch"
  for name in GOFLAGS SOAK WAIT_TIMEOUT ${GUEST_ENV:-}; do
    [ -z "${!name:-}" ] || printf 'export %s=%q\n' "$name" "${!name}"
  done
  printf 'cd %q && exec ' "/src/$directory"
  printf '%q ' /program "${arguments[@]}"
} >"$work/root/command"
chmod -R a+rX "$work/root"
(cd "$work/root" && find . | cpio --quiet -o -H newc -R 0:0) | cat "bin/guest/$arch/root.cpio" - >"$work/initrd"

# These spare the emulator work. Without the TSC, each reading of the clock would go to an emulated device.
faster='tsc=reliable mitigations=off init_on_alloc=0 nowatchdog cryptomgr.notests'
# With -icount, the guest's clock counts instructions and skips idle time, so the speed of the host changes no result.
timeout --foreground "${GUEST_TIMEOUT:-1h}" "qemu-system-$cpu" "${machine[@]}" -accel tcg -icount shift=0,sleep=off -m 4096 \
  -nodefaults -nic none -display none -serial stdio -no-reboot -kernel "bin/guest/$arch/kernel" -initrd "$work/initrd" \
  -append "console=$console loglevel=1 panic=-1 $faster" </dev/null | tee "$work/console"
code=$(sed -n 's/^guest: exit code \([0-9]*\)$/\1/p' "$work/console" | tail -n 1)
[ -n "$code" ] || echo 'The guest has stopped before the program exited.' >&2
exit "${code:-1}"
