# shellcheck shell=bash
# The report of `run` and `system`. It ends with the time of each test program and stage, and with the failures.

# Ends the present stage and begins the next.
stage() {
  echo "$EPOCHSECONDS $1" >>"$CI_REPORT/stages"
  echo "==== $1"
}

summary() {
  stage "ended with status $1"
  if [ -s "$CI_REPORT/times" ]; then
    echo "  wall s   CPU s  test program"
    sort -rn "$CI_REPORT/times" | awk '{ printf "%8.0f %7.0f  %s\n", $1, $2 + $3, $4 }'
  fi
  local at name began present=''
  while read -r at name; do
    [ -z "$present" ] || echo "$(clock $((at - began)))  $present"
    began=$at present=$name
  done <"$CI_REPORT/stages"
  echo "$(clock $SECONDS)  in all"
  [ ! -s "$CI_REPORT/failures" ] || cat "$CI_REPORT/failures"
  rm -r "$CI_REPORT"
}

# When `run` calls `system`, both have one report.
if [ -z "${CI_REPORT:-}" ]; then
  CI_REPORT=$(mktemp -d)
  trap 'summary $?' EXIT
fi
export CI_REPORT "CARGO_TARGET_$(rustc --print host-tuple | tr 'a-z.-' 'A-Z__')_RUNNER=$PWD/.ci/timed"
