#!/usr/bin/env bash
# Builds the broker with profile-guided optimization: broker/package/optimize.sh BENCH DIR
#
# It builds a broker that counts its branches, loads it with BENCH (a coreline-bench) on the loopback interface, and builds it again.
# DIR gets both programs and the counts.
# Needs the llvm-profdata of rustc's LLVM: `rustup component add llvm-tools`, or its path in LLVM_PROFDATA.
set -euo pipefail
[ $# = 2 ] || { sed -n '2,6s/^# \{0,1\}//p' "$0" >&2; exit 2; }
bench=$(realpath -e "$1") out=$(realpath -m "$2")
counts=$out/prof
cd "$(dirname "$0")/../.."

host=$(rustc --print host-tuple) llvm=$(rustc -vV | sed -n 's/^LLVM version: \([0-9]*\).*/\1/p')
profdata=${LLVM_PROFDATA:-$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata}
if [[ $("$profdata" --version 2>&1) != *"LLVM version $llvm."* ]]; then
	echo "$profdata is not the llvm-profdata of LLVM $llvm: run 'rustup component add llvm-tools', or set LLVM_PROFDATA" >&2
	exit 2
fi
broker=$(realpath -m "${CARGO_TARGET_DIR:-target}/$host/release/coreline")

# With --target the flag does not reach build scripts.
build() { RUSTFLAGS="${RUSTFLAGS:-} $1" ${CARGO:-cargo} build --release --locked --target "$host" -p coreline-broker --bin coreline; }
# A run that is too slow to be valid (exit code 1) has counted all the same.
load() {
	"$bench" run "$1" --target "${2/coreline/coreline:$broker}" "${@:3}" --quiet --no-probe --duration 2 --warmup 1 --set warmup_max_s=1 >/dev/null || [ $? = 1 ]
}

build "-Cprofile-generate=$counts"
rm -f "$counts"/*.prof{raw,data}
# Code that no load reaches is optimized for size.
replicated=coreline,log.durability.class=replicated
load throughput coreline --set producers.acks=all --set producers.idempotent=true --set producers.batch_bytes=16384
load throughput $replicated,journal.bypass.memory.bytes=33554432
load throughput coreline,nodes=3 --set producers.acks=all
load throughput coreline,tls
for codec in none lz4 zstd snappy gzip; do load records-100b $replicated --set producers.compression=$codec --set producers.filler=text; done
load throughput coreline --set producers.batch_bytes=1000000 --set producers.linger_ms=20
load latency $replicated
load end-to-end coreline
load keyed-small coreline
load queue coreline
load catch-up coreline --set preload.bytes=400MB --set consumers.cold.start_at_s=0
# A new name each time, because cargo goes by the flag.
merged=$counts/$(date +%s).profdata
"$profdata" merge -o "$merged" "$counts"/*.profraw
build "-Cprofile-use=$merged"
cp "$broker" "$out"
[ "$bench" -ef "$out/coreline-bench" ] || cp "$bench" "$out/coreline-bench"
