#!/usr/bin/env bash
# Prints the libraries that the programs contain, with their licenses and those of the code that they bundle. Fails if one has no text.
set -euo pipefail
export LC_ALL=C
cd "$(dirname "$0")/../.."

# These crates name their license and are published without its text. They get the standard text that comes with Rust.
declare -A standard=([buddy-alloc]=MIT [glommio-ng]=Apache-2.0 [openraft]=Apache-2.0 [openraft-macros]=Apache-2.0 [openraft-rt]=Apache-2.0)
standard+=([maud]=Apache-2.0 [maud_macros]=Apache-2.0 [instant-xml]=Apache-2.0 [instant-xml-macros]=Apache-2.0)
standard+=([compio-buf]=MIT [compio-driver]=MIT [compio-log]=MIT [mod_use]=MIT [synchrony]=MIT)
standard+=([jsonschema-graph]=MIT [jsonschema-regex]=MIT [jsonschema-value]=MIT [uuid-simd]=MIT [vsimd]=MIT)
standard_texts=$(rustc --print sysroot)/share/doc/rust/licenses

fail() { echo "notices.sh: $*" >&2; exit 1; }
tree() { ${CARGO:-cargo} tree --locked --workspace --edges normal --prefix none --format '{p} | {l}' "$@" | sed 's/ (\*)$//; s/ (proc-macro)//; /^$/d' | sort -u; }

declare -A seen
show() { # title, file
	local sum
	[ -s "$2" ] || fail "$1: $2 is missing or empty"
	sum=$(md5sum <"$2")
	printf '\n=== %s ===\n\n' "$1"
	if [ -n "${seen[$sum]:-}" ]; then echo "The same text as ${seen[$sum]}."; else cat "$2"; fi
	: "${seen[$sum]:=$1}"
}

own=$(tree --depth 0)
crates=$(tree | grep -vxF "$own")
printf 'Libraries in coreline, coreline-bench and coreline-tune, and their licenses:\n\n%s\n' "$crates"
printf "\nThe notices of Rust's standard library are in rust-library.html.gz.\n"
while read -r name version license; do
	folders=("${CARGO_HOME:-$HOME/.cargo}"/registry/src/*/"$name-${version#v}")
	folder=${folders[0]}
	[[ $license == '|'* && -d $folder ]] || fail "$name $version is not from the registry"
	texts=$(find "$folder" -type f -regextype egrep -iregex '.*/(licenses/|(un)?licen[cs]e|copying|copyright|notice)[^/]*' ! -name '*.rs' -printf '%P\n' | sort)
	if ! grep -qiE '^((un)?licen[cs]e|copying)' <<<"$texts"; then
		kind=${standard[$name]:-}
		[[ -n $kind && $license == *"$kind"* ]] || fail "$name $version has no text of its license (${license#| })"
		authors=$(tr -d '\n' <"$folder/Cargo.toml" | sed -E '/authors = /!d; s/.*authors = \[ *([^]]*)\].*/\1/; s/"//g; s/,$//; s/ +/ /g')
		show "$name $version: $kind, by ${authors:-its authors}" "$standard_texts/$kind.txt"
	fi
	while read -r text; do
		[ -z "$text" ] || show "$name $version: $text" "$folder/$text"
	done <<<"$texts"
done <<<"$crates"
