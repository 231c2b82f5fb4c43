#!/bin/sh
# Part of the image's build: prepares the files of the current folder for being copied into the image.
set -eu

# These can hold a registry's token.
find . \( -name .npmrc -o -name .yarnrc -o -name .yarnrc.yml \) -exec rm -f '{}' +
# The platform may run the function as any user.
chmod -R a+rX .
