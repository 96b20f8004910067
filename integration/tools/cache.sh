# shellcheck shell=sh
# For the other scripts and justw: sets $cache, the cache folder for all checkouts of a machine, and $tools, the folder with downloaded
# programs. .tools in the checkout is a link to it. The caller sets $root.
cache=${FARVIEW_CACHE:-${XDG_CACHE_HOME:-$HOME/.cache}/farview}
if [ ! -e "${root:?}/.tools" ]; then
  mkdir -p "$cache/tools"
  ln -sfn "$cache/tools" "$root/.tools"
fi
# shellcheck disable=SC2034 # The scripts that source this file read it.
tools=$(CDPATH='' cd -- "$root/.tools" && pwd -P)
