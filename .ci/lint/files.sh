#!/usr/bin/env bash
# Usage: files.sh js|python|shell
# Prints the files of a language that make lint checks: all that Git tracks or does not ignore,
# except those in exempt.txt. A file without an extension has the language of its #! line.
set -euo pipefail
cd "$(dirname "$0")/../.."

# language FILE prints js, python, shell or nothing.
language() {
  local line='' start='^#!.*[/ ]'
  case ${1##*/} in
  *.js | *.mjs | *.cjs) echo js ;;
  *.py | *.pyi) echo python ;;
  *.sh | *.bash) echo shell ;;
  ?*.*) ;;
  *)
    IFS= read -r -n 200 line <"$1" || true
    if [[ $line =~ ${start}python[0-9.]*( |$) ]]; then echo python; fi
    if [[ $line =~ ${start}(ba|da|k)?sh( |$) ]]; then echo shell; fi
    ;;
  esac
}

git ls-files -z --cached --others --exclude-standard -- ':!*.go' ':!*.md' |
  while IFS= read -r -d '' file; do
    if [ -f "$file" ] && [ "$(language "$file")" = "$1" ] && ! grep -qxF -- "$file" .ci/lint/exempt.txt; then
      echo "$file"
    fi
  done
