# shellcheck shell=bash
# Functions for Debian packages, for .ci/setup and the scripts of test/system.

PATH=$PATH:/usr/sbin:/sbin

# need PROGRAM:PACKAGE... installs the packages whose programs are missing. If it cannot, it exits with their names.
need() {
  local pair missing=()
  for pair; do
    command -v "${pair%:*}" >/dev/null || missing+=("${pair#*:}")
  done
  [ ${#missing[@]} -gt 0 ] || return 0
  if [ "$(id -u)" != 0 ] || ! command -v apt-get >/dev/null; then
    echo "Programs are missing. On Debian, install them with: sudo apt-get install --no-install-recommends ${missing[*]}" >&2
    exit 1
  fi
  echo "Installing ${missing[*]}" >&2
  apt-get update -qq || true # a source that fails may not be needed
  install_without_services "${missing[@]}"
}

# install_without_services PACKAGE... installs packages, and starts none of their services, now or at the next boot.
install_without_services() (
  # A new package enables its units unless a preset forbids it.
  preset=/run/systemd/system-preset/00-weir-tests.preset
  trap 'rm -f $preset' EXIT
  mkdir -p "${preset%/*}"
  echo 'disable *' >$preset
  # With systemd, only this file keeps a package from starting its service. An existing one stays.
  policy=/usr/sbin/policy-rc.d
  if [ ! -e $policy ] && [ ! -L $policy ]; then
    trap 'rm -f $preset $policy' EXIT
    printf '#!/bin/sh\nexit 101\n' >$policy
    chmod 755 $policy
  fi
  RUNLEVEL=1 DEBIAN_FRONTEND=noninteractive apt-get install -y -qq --no-install-recommends -o DPkg::Lock::Timeout=300 "$@" >/dev/null
)

# private_apt DIR ARCH lets apt-get and apt-cache of this shell work in DIR, as on a machine of that architecture
# with the same package sources and no packages. That needs no root.
private_apt() {
  if ! command -v apt-get >/dev/null; then
    echo 'These tests make a file system from Debian packages, and need a machine with apt-get for that.' >&2
    exit 1
  fi
  apt_dir=$1
  mkdir -p "$apt_dir"/{lists,archives}/partial
  cat >"$apt_dir/apt.conf" <<END
Dir::State "$apt_dir"; Dir::State::status "/dev/null"; Dir::Cache "$apt_dir"; APT::Sandbox::User "$(id -un)";
#clear APT::Architectures;
#clear APT::Update;
APT::Architecture "$2"; APT::Architectures { "$2"; };
END
  private apt-get update -qq || true # a source that fails may not be needed
}

# private COMMAND ARGUMENT... runs apt-get or apt-cache in the directory of private_apt.
private() { "$1" -c "$apt_dir/apt.conf" "${@:2}"; }

# unpack DIR PACKAGE... makes a root file system of packages and their dependencies, after private_apt. It runs
# none of their programs.
unpack() {
  local root=$1 name deb
  private apt-get install -y -qq --download-only --no-install-recommends "${@:2}" >/dev/null
  mkdir -p "$root"/{dev,proc,sys,tmp}
  for name in bin sbin lib lib64; do
    mkdir -p "$root/usr/$name"
    ln -s "usr/$name" "$root/$name"
  done
  for deb in "$apt_dir"/archives/*.deb; do
    dpkg-deb --fsys-tarfile "$deb" | tar -x -C "$root" --keep-directory-symlink --exclude=./usr/share/{doc,info,locale,man}
  done
  chmod 755 "$root"
  chmod 1777 "$root/tmp"
}
