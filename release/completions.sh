#!/usr/bin/env bash
# Writes the shell completion scripts of the packages to bin/completions/. goreleaser runs it in the root of the checkout.
# WEIR may name a built weir to use instead of go run.
set -euo pipefail

weir=(go run -trimpath ./cmd/weir)
[ -z "${WEIR:-}" ] || weir=("$WEIR")

mkdir -p bin/completions
for shell in bash zsh fish; do
  "${weir[@]}" completion "$shell" >"bin/completions/weir.$shell"
done
