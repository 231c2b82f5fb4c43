#!/usr/bin/env bash
# Finds the tests that have a mark, such as the line //test:idle above their function.
# test/repo/marks_test.go explains the marks.
#
#   marked.sh tests MARK       prints a pattern for the flags -run and -skip of go test
#   marked.sh packages MARK    prints the packages of these tests
set -euo pipefail
cd "$(dirname "$0")/../.."

what=$1 mark=//test:$2

files() { grep -rlxF --include '*_test.go' --exclude-dir={'.?*',bin,dist,node_modules,testdata} "$mark" .; }

names() {
  files | while read -r file; do
    awk -v mark="$mark" -F '[ (]' '$0 == mark { marked = 1 } marked && /^func / { print $2; marked = 0 }' "$file"
  done
}

case $what in
tests) names | sort | paste -s -d '|' - | sed 's/..*/^(&)$/' ;;
packages) files | sed 's|/[^/]*$||' | sort -u ;;
*)
  echo 'usage: marked.sh tests|packages MARK' >&2
  exit 2
  ;;
esac
