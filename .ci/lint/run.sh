#!/usr/bin/env bash
# Checks JavaScript, Python and shell files with their linters, those that are not tests also with
# their type checkers, and the workflows with actionlint. All checks run, even if one fails.
set -euo pipefail
cd "$(dirname "$0")/../.."
PATH=$PWD/.ci/lint/node_modules/.bin:$PWD/bin/lint/bin:$PATH

tests='(^|/)(test|testdata)/|\.test\.[cm]?js$|(^|/)(test_[^/]*|[^/]*_test|conftest)\.py$'
status=0

# check TOOL FILES runs the function run_TOOL, if there are files (one per line).
check() {
  local file files=()
  [ -n "$2" ] || return 0
  while IFS= read -r file; do files+=("./$file"); done <<<"$2"
  if ! command -v "$1" >/dev/null; then
    echo "$1 is missing, and needed for ${files[0]}: install it with make lint-deps (needs npm and micromamba)" >&2
    status=1
  elif "run_$1" "${files[@]}"; then
    echo "$1: ok, files: ${#files[@]}"
  else
    echo "$1: failed" >&2
    status=1
  fi
}

run_eslint() { eslint --config .ci/lint/eslint.config.js --max-warnings 0 "$@"; }
run_ruff() { ruff check --quiet --isolated --no-cache "$@"; }
run_shellcheck() { shellcheck --external-sources "$@"; }
run_actionlint() { actionlint "$@"; }

# tsc also checks the files that its arguments import. Errors in exempt files are left out.
run_tsc() {
  local output
  output=$(tsc --allowJs --checkJs --strict --noEmit --pretty false --skipLibCheck --target es2025 --module nodenext \
    --moduleDetection force --typeRoots .ci/lint/node_modules/@types --types node "$@" 2>&1) && return
  awk -F '(' 'NR == FNR { exempt[$0]; next }
    !/^ / { shown = !($1 in exempt) }
    shown { print; failed = 1 }
    END { exit failed }' .ci/lint/exempt.txt - <<<"$output"
}

# One file at a time, because mypy rejects two modules with the same name, such as handler.py.
run_mypy() {
  local file failed=0
  for file; do
    mypy --strict --follow-imports=silent --no-error-summary --cache-dir bin/mypy "$file" || failed=1
  done
  return "$failed"
}

without_tests() { grep -vE "$tests" <<<"$1" || true; }

js=$(.ci/lint/files.sh js)
python=$(.ci/lint/files.sh python)
shell=$(.ci/lint/files.sh shell)

check eslint "$js"
check tsc "$(without_tests "$js")"
check ruff "$python"
check mypy "$(without_tests "$python")"
check shellcheck "$shell"
check actionlint "$(find .github/workflows -name '*.y*ml')"
[ "$status" = 0 ]
