# shellcheck shell=sh
# Functions for the scripts that build binaries, packages and images. Architectures have the names of Debian and OCI: amd64 and arm64.

# Prints the name that compilers and QEMU use for an architecture.
machine_of() {
  case $1 in
  amd64) echo x86_64 ;;
  arm64) echo aarch64 ;;
  *) echo "unknown architecture \"$1\": use amd64 or arm64" >&2 && return 1 ;;
  esac
}

# Fails unless a program is installed: `require PROGRAM PACKAGES`.
require() {
  command -v "$1" >/dev/null 2>&1 || { echo "$1 is missing (Debian: $2)" >&2 && return 1; }
}

require dpkg dpkg
native=$(dpkg --print-architecture)

# Sets $architecture, $emulator, $version and $revision for a static farview binary. $emulator is empty if the machine can run the binary.
inspect() {
  headers=$(LC_ALL=C readelf -hl "$1")
  case $headers in
  *'Requesting program interpreter'*) echo "$1 is not static: build it with packaging/compile" >&2 && return 1 ;;
  *X86-64*) architecture=amd64 ;;
  *AArch64*) architecture=arm64 ;;
  *) architecture=$native ;;
  esac
  emulator=
  if [ "$architecture" != "$native" ]; then
    emulator=qemu-$(machine_of "$architecture")-static
    require "$emulator" qemu-user-static
  fi
  about=$($emulator "$1" --version)
  # shellcheck disable=SC2034 # The caller reads it.
  version=$(echo "$about" | sed -n 's/^farview, version \([^ ]*\) .*/\1/p')
  # shellcheck disable=SC2034 # The caller reads it.
  revision=$(echo "$about" | sed -n 's/.*revision: \([^)]*\)).*/\1/p')
}

# Writes a tar file that depends only on the files and on SOURCE_DATE_EPOCH: `archive FILE FOLDER NAME…`.
archive() (
  file=$1
  shift
  tar --sort=name --owner=0 --group=0 --numeric-owner --mode=u=rwX,go=rX --mtime="@$SOURCE_DATE_EPOCH" -cf "$file" -C "$@"
)
