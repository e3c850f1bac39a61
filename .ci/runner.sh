# shellcheck shell=bash disable=SC2154 # lib.sh sets the variables.
# Selects, runs and records the steps that `.ci/run` lists.

main() {
    parse_arguments "$@"
    check_prerequisites
    mkdir -p "$cache/passed"
    exec 9>"$cache/lock"
    flock --nonblock 9 || wait_for "another run that uses $cache" flock 9
    enter_stable_copy
    check_inputs
    # With --all, the steps that pass leave a file here until the whole run has passed.
    progress="$cache/progress"
    scratch="$(mktemp -d)"
    touch "$scratch/results" "$scratch/times"
    trap finish EXIT
    trap 'exit 130' HUP INT TERM

    if [ "${#selected[@]}" -gt 0 ]; then
        every_step
    else
        export PREBUILT=1
        first_steps
        start_job background in_background
        busy_steps
        wait_for "the optimised build" until_built
        start_job lane portless_steps
        loopback_steps
        join_job lane
        load_steps
        join_job background
        last_steps
    fi
    ! has_failed || exit 1
    ! is_resumable || rm -rf "$progress"
}

every_step() { first_steps; background_builds; background_steps; busy_steps; loopback_steps; portless_steps; load_steps; last_steps; }

parse_arguments() {
    all="" keep_going="" fuzz_seconds="" listing="" job="" waited=0 selected=()
    declare -gA running_jobs=()
    local argument
    for argument; do
        case "$argument" in
        --all) all=1 ;;
        --keep-going) keep_going=1 ;;
        --list)
            listing=1 every_step
            check_inputs
            exit
            ;;
        -h | --help) sed -n '2,/^set /s/^# \?//p' .ci/run && exit ;;
        *[!0-9]* | "")
            grep -qxF -- "$argument" <<<"$(listing=1 every_step | cut -d ' ' -f 1)" ||
                { echo "ci: unknown step or option '$argument'; see .ci/run --list and --help" >&2 && exit 2; }
            selected+=("$argument")
            ;;
        *) fuzz_seconds="$argument" ;;
        esac
    done
}

check_prerequisites() {
    need "Rust; see rust-version in Cargo.toml" cargo --version
    need "rustfmt; run rustup component add rustfmt" cargo fmt --version
    need "clippy; run rustup component add clippy" cargo clippy --version
    need "a C compiler; install cc, or name one in CC" "${CC:-cc}" --version
    need "Go, which builds h2spec, step-ca and a collector" go version
    need "Python 3" python3 --version
    need "curl" curl --version
    need "git, and a checkout with a commit" git rev-parse HEAD
    [ -z "$all$fuzz_seconds" ] || need "a C++ compiler for libFuzzer; install c++, or name one in CXX" "${CXX:-c++}" --version
}

need() { # DESCRIPTION COMMAND...
    "${@:2}" >/dev/null 2>&1 || { echo "ci: missing: $1" >&2 && exit 2; }
}

# Copies the checkout with its uncommitted changes to the cache, sets $tree to the hash of its contents, and enters the
# copy. Only files whose contents differ get a new modification time, so Cargo builds incrementally even for a fresh clone.
enter_stable_copy() {
    local checkout="$PWD" copy="$cache/source"
    # Git sets these for hooks, and they would direct the commands below to the checkout.
    unset GIT_DIR GIT_INDEX_FILE GIT_WORK_TREE
    git -c init.defaultBranch=main init --quiet "$copy"
    cd "$copy" || exit
    # An interrupted run can leave locks behind.
    rm -f .git/*.lock
    local depth=--update-shallow
    # An earlier run may have copied a shallow clone.
    [ ! -e .git/shallow ] || depth=--unshallow
    git fetch --quiet --no-tags --no-auto-gc "$depth" "$checkout" HEAD
    git update-ref HEAD FETCH_HEAD
    tree="$(
        export GIT_DIR="$copy/.git" GIT_INDEX_FILE="$copy/.git/checkout-index" GIT_WORK_TREE="$checkout"
        cd "$checkout" && rm -f "$GIT_INDEX_FILE" && git read-tree HEAD && git add --all && git write-tree
    )"
    git read-tree -u --reset "$tree"
    git clean --quiet --force -d

    # No other copy of the sources may use this directory: Cargo would take its builds for those of this copy.
    target="$cache/target"
    export CARGO_TARGET_DIR="$target" CARGO_INCREMENTAL="${CARGO_INCREMENTAL:-1}" OPTIMISED=1
    unset BINARIES PREBUILT CARGO_BUILD_BUILD_DIR
}

# A path that has moved must not silently stop being an input, nor fail a run only when its step is reached.
check_inputs() {
    local words input status=0
    local -A found=(["$interface"]=1)
    while read -ra words; do
        for input in "${words[@]:1}"; do
            [ -z "${found[$input]:-}" ] || continue
            # The index still has a file whose removal is not staged.
            if [ "$(git ls-files --cached --others --exclude-standard -- "$input")" != "$(git ls-files --deleted -- "$input")" ]; then
                found[$input]=1
                continue
            fi
            echo "ci: $input does not exist; update the inputs of ${words[0]} in .ci/run" >&2
            status=2
        done
    done < <(listing=1 every_step | sed -n 's/ [^:]*://p')
    return "$status"
}

# Cargo knows what has changed, so these are never skipped.
compile() { # NAME COMMAND...
    if is_selected "$1" always; then activity=compiling PREBUILT="" run_step "$@"; fi
}

# Even with --keep-going, a failure ends the run: later steps would test the programs of an earlier run.
build() { # NAME COMMAND...
    result=passed
    compile "$@"
    [ "$result" = passed ] || exit 1
}

always() { # NAME 'INPUT...' COMMAND...
    if is_selected "$1" "always; reads: $2"; then resume_or_run "$@"; fi
}

only_with_all() { # NAME 'INPUT...' COMMAND...
    is_selected "$1" "with --all; reads: $2" || return 0
    if [ -n "$all" ] || [ "${#selected[@]}" -gt 0 ]; then resume_or_run "$@"; else record "$1" "skipped: needs --all"; fi
}

# Runs a step unless it has passed with the same command, script, compiler and inputs. The record of a step that has passed
# contains the lines of the interface that it may rely on.
on_change() { # NAME 'INPUT...' COMMAND...
    is_selected "$1" "when these change: $2" || return 0
    stop_after_failure
    local name="$1" passed lines=/dev/null
    if [[ "$2" = *"$interface"* ]]; then
        lines="$scratch/interface"
        if ! list_interface "$lines"; then
            record "$name" "FAILED in .ci/interface"
            stop_after_failure
            return
        fi
    fi
    passed="$cache/passed/$name-$(digest "${@:2}")"
    if [ -z "$all" ] && [ -e "$passed" ] && has_all_lines "$lines" "$passed"; then
        record "$name" "skipped: inputs unchanged"
        return
    fi
    resume_or_run "$@"
    [ "$result" = passed ] || return 0
    # A record that an interruption has cut short would hide changes.
    cat "$lines" >"$passed.new"
    mv "$passed.new" "$passed"
}

# Writes the file once in a run. Both lanes may get here at the same time.
list_interface() { # FILE
    local draft="$1.$BASHPID"
    [ -e "$1" ] || { isolated .ci/interface >"$draft" && mv "$draft" "$1"; }
}

has_all_lines() { # FILE EARLIER-FILE
    local status=0
    grep --quiet --invert-match --line-regexp --fixed-strings --file "$1" "$2" || status=$?
    [ "$status" = 1 ]
}

# Returns whether the command line includes a step. With --list, prints the step instead.
is_selected() { # NAME WHEN
    [ -z "$listing" ] || { printf '%-20s %s\n' "$1" "$2" && return 1; }
    [ "${#selected[@]}" = 0 ] || [[ " ${selected[*]} " = *" $1 "* ]]
}

is_resumable() { [ -n "$all" ] && [ "${#selected[@]}" = 0 ]; }

# Runs a step, unless an unfinished run with --all has passed it with the same inputs and the same programs.
resume_or_run() { # NAME 'INPUT...' COMMAND...
    local key=""
    if is_resumable; then
        key="$(digest "$2 Cargo.toml Cargo.lock" "${@:3}") $(hash_programs "$2")"
        if grep -qsxF "$key" "$progress/$1"; then
            record "$1" "skipped: done before resuming"
            return
        fi
    fi
    # If it fails now, it must not count as passed.
    rm -f "$progress/$1" "${passed:-}"
    run_step "$1" "${@:3}"
    if [ -n "$key" ] && [ "$result" = passed ]; then mkdir -p "$progress" && echo "$key" >"$progress/$1"; fi
}

# Every step may run the node, and packages contain all programs. Other steps have the sources of further programs as inputs.
hash_programs() { # 'INPUT...'
    local programs=("$target/debug/graticule")
    [[ "$1" != *node/packaging* ]] || programs+=("$target"/debug/graticule-{controller,sim,tui})
    { cat "${programs[@]}" 2>/dev/null || true; } | b2sum
}

# Prints a hash of a step's command, script, compiler and inputs.
digest() { # 'INPUT...' COMMAND...
    local inputs
    read -ra inputs <<<"${1/"$interface"/} .ci/lib.sh"
    [[ "$2" != .ci/* ]] || inputs+=("$2")
    { echo "$* ${PROVIDER_MIRROR:-}" && rustc --version && git ls-files --stage -- "${inputs[@]}"; } | sha256sum | cut -c 1-32
}

has_failed() { grep -q '  FAILED ' "$scratch/results"; }

# The step that has failed can be one of another job.
stop_after_failure() { if [ -z "$keep_going" ] && has_failed; then exit 1; fi; }

# Sets $result. Without --keep-going, exits if the step fails.
run_step() { # NAME COMMAND...
    local name="$1" status wall user system TIMEFORMAT='%0R %0U %0S'
    shift
    stop_after_failure
    echo "ci: $name${job:+ (its output follows when it ends)}"
    # In a condition such as `|| status=$?`, a step that is a function would continue after an error.
    set +e
    if [ -n "$job" ]; then
        { time isolated "$@" >"$scratch/$name.log" 2>&1; } 2>"$scratch/$name.time"
    else
        { time isolated "$@" 2>&8; } 8>&2 2>"$scratch/$name.time"
    fi
    status=$?
    set -e
    if [ -n "$job" ]; then
        # The output of a failure comes last, where people look for it.
        case "$status" in 0 | "$SKIPPED") print_log "$name.log" ;; *) mv "$scratch/$name".{log,failure} ;; esac
    fi
    read -r wall user system < <(tail -1 "$scratch/$name.time")
    echo "${activity:-running} $wall $((user + system))" >>"$scratch/times"
    case "$status" in
    0) record "$name" passed "$wall" $((user + system)) ;;
    "$SKIPPED") record "$name" "skipped: cannot run here" "$wall" $((user + system)) ;;
    *)
        record "$name" "FAILED with status $status" "$wall" $((user + system))
        stop_after_failure
        ;;
    esac
}

# Each line names the step, because other steps write at the same time.
print_log() { # FILE-NAME
    awk -v name="${1%.*}" '{ print name " | " $0 }' "$scratch/$1"
    rm "$scratch/$1"
}

# Descriptor 9 is closed, so that a process that survives its step does not hold the lock.
isolated() { (set -e; "$@") 8>&- 9>&-; } # COMMAND...

record() { # NAME RESULT [SECONDS CPU-SECONDS]
    result="$2"
    echo "ci: $1 $2${3:+ ($3 s)}"
    printf '%-20s %7s %7s  %s\n' "$1" "${3:--}" "${4:--}" "$2" >>"$scratch/results"
}

# Runs a list of steps beside those that follow.
start_job() { # NAME FUNCTION
    set -m # The job gets a process group, so that all of it can be stopped.
    {
        set +m
        job="$1"
        "$2"
    } </dev/null 9>&- &
    running_jobs[$1]=$!
    set +m
}

in_background() {
    renice -n 19 -p "$BASHPID" >/dev/null
    background_builds
    touch "$scratch/built"
    background_steps
}

until_built() {
    while [ ! -e "$scratch/built" ] && kill -0 "${running_jobs[background]}" 2>/dev/null; do sleep 0.1; done
    [ -e "$scratch/built" ] || { join_job background && exit 1; }
}

wait_for() { # DESCRIPTION COMMAND...
    local began="$SECONDS" status=0
    echo "ci: waiting for $1"
    "${@:2}" || status=$?
    waited=$((waited + SECONDS - began))
    return "$status"
}

join_job() { # NAME
    local status=0
    stop_after_failure
    wait_for "the $1" wait "${running_jobs[$1]}" || status=$?
    stop_after_failure
    # No step has ended the job, so something else has, and steps have not run.
    if [ "$status" != 0 ]; then
        record "$1" "FAILED with status $status"
        stop_job "${running_jobs[$1]}"
    fi
    unset "running_jobs[$1]"
    stop_after_failure
}

# Gives the steps of a job 10 s to remove their files and processes.
stop_job() { # PROCESS-GROUP
    local deadline=$((SECONDS + 10))
    kill -- "-$1" 2>/dev/null || return 0
    while kill -0 -- "-$1" 2>/dev/null && [ "$SECONDS" -lt "$deadline" ]; do sleep 0.1; done
    kill -KILL -- "-$1" 2>/dev/null || true
}

finish() {
    local status=$? verdict=passed group log failed
    # Another signal must not leave a job running.
    trap '' HUP INT TERM
    for group in "${running_jobs[@]}"; do stop_job "$group"; done
    for log in "$scratch"/*.{log,failure}; do
        [ ! -e "$log" ] || print_log "${log##*/}"
    done
    [ "$status" = 0 ] || verdict=FAILED
    printf '\n%-20s %7s %7s  %s\n' step seconds CPU result
    tee "$cache/durations" <"$scratch/results"
    awk -v waited="$waited" '{ seconds[$1] += $2; cpu[$1] += $3 } END {
        printf "ci: compiling %d s (CPU %d s), waiting %d s, running %d s (CPU %d s); steps side by side are added up\n",
            seconds["compiling"], cpu["compiling"], waited, seconds["running"], cpu["running"] }' "$scratch/times"
    failed="$(awk '$4 == "FAILED" { printf " %s", $1 }' "$scratch/results")"
    echo "ci: $verdict after $((SECONDS / 60)) min $((SECONDS % 60)) s; steps passed: $(grep -c ' passed$' "$scratch/results")," \
        "skipped: $(grep -c ' skipped: ' "$scratch/results")${failed:+, failed:$failed}"
    rm -rf "$scratch"
}
