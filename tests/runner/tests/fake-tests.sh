#!/bin/sh
# Imitates a program with Rust's test harness, for the tests in runner.rs.
PATH=/usr/bin:/bin

use_one_cpu_second() {
  until times >times.txt && read -r user_time _ <times.txt && [ "${user_time#0m0}" = "$user_time" ]; do
    count=0
    while [ $count -lt 10000 ]; do count=$((count + 1)); done
  done
}

case "$*" in
  --list*--ignored)
    echo 'passes::ignored: test'
    exit
    ;;
  --list*)
    printf '%s: test\n' passes::a passes::b passes::c passes::ignored skips server \
      fails::panics fails::crashes fails::exits hangs alone::a alone::b alone::c
    exit
    ;;
  *skips) echo 'SKIPPED skips | a program is missing | install it' >&2 ;;
  *server) (use_one_cpu_second) ;;
  *panics) echo 'the cause' && exit 101 ;;
  *crashes) kill -KILL $$ ;;
  *hangs) exec sleep 600 ;;
  *exits) exit 0 ;;
  *alone::*) { mkdir running && sleep 0.2 && rmdir running; } || exit 101 ;;
esac
echo 'test result: ok. 1 passed; 0 failed'
