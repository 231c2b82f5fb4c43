#!/usr/bin/env bash
# Runs the tests of the guards, weir's own memory, PID 1, sleep, hibernation, many apps and the sidecar on cgroup v2: on this machine if they
# can create cgroups of that version here, and otherwise in the guest of test/system/guest. A skipped test is a failure.
# Arguments are flags of go test, such as -run NAME.
set -euo pipefail
cd "$(dirname "$0")/../../.."
. test/support/packages.sh

controllers=/sys/fs/cgroup/cgroup.subtree_control
if [ "$(id -u)" = 0 ] && [ -w $controllers ] && grep -qw memory $controllers && grep -qw pids $controllers; then
  echo 'Testing on this machine, which has cgroup v2.'
  need python3:python3 unshare:util-linux mount:mount cc:gcc
  where=()
else
  echo 'Testing in a qemu guest: to test on this machine needs root and cgroup v2.'
  test/system/guest/image.sh
  where=(-exec "'$PWD/test/system/guest/run.sh'")
fi

flags=("$@")
log=$(mktemp)
trap 'rm -f "$log"' EXIT

# run FILE... runs all tests in files of one package, except those of make soak.
run() {
  local tests
  tests=$(sed -n 's/^func \(Test[A-Za-z0-9_]*\)(t .*/\1/p' "$@" | paste -s -d '|') || return
  CGROUP2=1 GUEST_ENV="CGROUP2 ${GUEST_ENV:-}" CGO_ENABLED=0 go test "${where[@]}" -trimpath -ldflags=-w -count=1 -v \
    -parallel 4 -timeout 1h -run "^($tests)\$" -skip 'UnderLongLoad$' "${flags[@]}" "./$(dirname "$1")" 2>&1
}

# show NAME prints and logs its input, with the name before each line.
show() { sed -u -E -e '/^=== (RUN|PAUSE) /d' -e "s/^/$1: /" | tee -a "$log"; }

# A guest uses one processor, so two run at a time.
failed=0
(run test/fwatchdog/{resources,resting,pause,init,sleep,observe_linux}_test.go | show 1) & # without (), wait may miss a failure
run test/fwatchdog/{cgroup2,downloads,oom,buffered}_test.go | show 2 || failed=1
run internal/host/resource/{cgroup,cpu}_test.go | show 2 || failed=1
run test/memory/memory_test.go | show 2 || failed=1
run bench/cgroup/cgroup_test.go | show 2 || failed=1
MANY_APPS=1 GUEST_ENV="MANY_APPS ${GUEST_ENV:-}" run bench/many_test.go | show 2 || failed=1
run test/fwatchdog/hibernate*_test.go | show 2 || failed=1
run internal/fwatchdog/hibernate/*_test.go | show 2 || failed=1
[ ${#where[@]} = 0 ] || run test/fwatchdog/guest_test.go | show 2 || failed=1
wait $! || failed=1

if [ $failed = 1 ]; then
  grep -e '--- FAIL' -e ': FAIL.' "$log" >&2
  exit 1
fi
if grep -e '--- SKIP' "$log" >&2; then
  echo 'FAIL: these tests were skipped; the output above says why.' >&2
  exit 1
fi
if ! passed=$(grep -c -e '^.: --- PASS' "$log"); then
  echo 'FAIL: no test has run.' >&2
  exit 1
fi
echo "$passed tests have passed on cgroup v2 in $SECONDS s, and none was skipped."
