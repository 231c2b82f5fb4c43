#!/bin/sh
# Installs the packages of function/requirements.txt into installed/, which the Dockerfile copies to the image's root.
# replaced.txt gets the packages of the base image that pip has removed for them.
set -eu

app=$PWD
mkdir installed
: >replaced.txt
cd function
[ -s requirements.txt ] || exit 0
[ ! -f pip.conf ] || export PIP_CONFIG_FILE="$PWD/pip.conf"
[ ! -f .netrc ] || export NETRC="$PWD/.netrc"
pip list --format freeze >"$app/before.txt"
pip install --no-cache-dir --no-warn-script-location --root "$app/installed" --src "$app/src" -r requirements.txt
pip list --format freeze >"$app/after.txt"
grep -vxF -f "$app/after.txt" "$app/before.txt" >"$app/replaced.txt" || true # none is the usual case

# Editable packages from Git run from their clones.
if [ -d "$app/src" ]; then
  mkdir -p "$app/installed$app"
  mv "$app/src" "$app/installed$app"
fi
# These record where a package came from, and the address can have a token.
find "$app/installed" \( -name .git -o -name direct_url.json \) -prune -exec rm -rf '{}' +
