#!/bin/sh
# The -toolexec of go test, which keeps the last test binary of each package. Go's build cache
# has no test binaries, and linking all of them takes a sixth of the gate's processor time.
set -eu
case "$1 ${2-}" in */link\ -o) ;; *) exec "$@" ;; esac

# The build ID is a hash of all that goes into the binary: packages, flags and the linker.
mode=plain
for arg; do
	case $arg in
	-buildid=*) id=$(echo "${arg#*=}" | tr / .) ;;
	-race) mode=race ;;
	esac
done
dir=${XDG_CACHE_HOME:-$HOME/.cache}/millrace-tests/$mode/$TOOLEXEC_IMPORTPATH
cp "$dir/id-$id" "$3" 2>/dev/null && exit

GOGC=off "$@"
# Another run may use the directory meanwhile, and its disk may be full: then nothing is kept.
{ rm -rf "$dir" && mkdir -p "$dir" && cp "$3" "$dir/$$" && mv "$dir/$$" "$dir/id-$id"; } 2>/dev/null || true
