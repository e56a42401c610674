#!/usr/bin/env bash
# The shell in which the init scripts run (script_shell.rs). Its argument is the file of the program.
# Scripts for images of MongoDB are sourced, and use the names that are defined here.
# shellcheck disable=SC2034
# Not -u, which MongoDB's image has: scripts for earlier releases may read unset variables.
set -Eeo pipefail

readonly -a _psdb_mongosh=("$1" mongosh --host 127.0.0.1 --port 27017 --quiet)
set -- mongod
mongo=("${_psdb_mongosh[@]}")
mongoShell=mongosh
originalArgOne=mongod
TMPDIR=${TMPDIR:-/tmp}
[ -z "$MONGO_INITDB_ROOT_USERNAME" ] || rootAuthDatabase='admin'

# _js_escape TEXT: prints the text as a string of JavaScript.
_js_escape() {
  TEXT=$1 "${_psdb_mongosh[@]}" --nodb --eval 'JSON.stringify(process.env.TEXT)'
}

# file_env NAME [DEFAULT]: exports a variable, whose value may be in the file that NAME_FILE names.
file_env() {
  local _psdb_file=$1_FILE _psdb_value=${!1:-}
  if [ -n "${!_psdb_file:-}" ]; then
    [ -z "$_psdb_value" ] || { echo "set either $1 or $_psdb_file, not both" >&2; exit 1; }
    _psdb_value=$(<"${!_psdb_file}")
  else
    _psdb_value=${_psdb_value:-${2:-}}
  fi
  unset "$_psdb_file"
  export "$1=$_psdb_value"
}

# Standard input is a socket. The shell sends a byte when it is ready, and gets the path of a script.
exec 213<&0 </dev/null
while builtin printf . >&213 && IFS='' builtin read -r -d '' f <&213; do
  BASH_ARGV0=$f
  if [[ $f == *.js ]]; then
    "${_psdb_mongosh[@]}" "$MONGO_INITDB_DATABASE" "$f" || builtin exit
  else
    # shellcheck source=/dev/null
    . "$f"
  fi
done
