# shellcheck shell=bash
# What runs before each block of a tour: the state of its terminal, and a stand-in for cargo, which cannot build inside a test.
# TERMINAL is a file for the terminal's variables, CORELINE the program of this build, and CHECKOUT the real checkout.

# shellcheck source=/dev/null
[ ! -e "$TERMINAL" ] || . "$TERMINAL"
trap 'export -p >"$TERMINAL"' EXIT

cargo() {
	case "$*" in
	'build --profile quick')
		mkdir -p target/quick
		ln -sf "$CORELINE" target/quick/coreline
		;;
	'run --profile quick -- '*)
		cargo build --profile quick
		# shellcheck disable=SC2086 # The ports are several words.
		exec target/quick/coreline "${@:5}" ${OTHER_PORTS-}
		;;
	# This test is a part of that run.
	'test '*) grep -qxF "cargo $*" "$CHECKOUT/.ci/run" ;;
	*)
		echo "the tours do not know: cargo $*" >&2
		return 1
		;;
	esac
}
