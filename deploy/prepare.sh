#!/bin/sh
# Makes the checkout runnable: .venv, the packages Grapevine needs, the compiled engine, the `grapevine` command.
#
#   deploy/prepare.sh [run|manage|s3|kubernetes|test|lint|browser|site|wheel]...     (run is always included)
#
# Called by every target of the Makefile, so it has to be quick when there is nothing to do: two stamps in .venv
# remember what was installed and what was built, and `find -newer` is all that a second run costs.
# What pip, Cython and the compiler say goes to .venv/prepare.log; a failure is one line that names the log.
#
# It is a shell script because it has to speak clearly on a machine that has no Python, or too old a one.
set -u

cd "$(dirname "$0")/.." || exit 1
root=$PWD
log=$root/.venv/prepare.log
constraints=${GRAPEVINE_CONSTRAINTS:-constraints.txt}
tools_help="(docs/start/install.md, 'Python and GCC')"
in_a_container="run it in a container, from 'make image' (README.md, 'In a container')"

say() { printf 'grapevine: %s\n' "$*"; }
fail() {
    printf 'grapevine: %s\n' "$*" >&2
    exit 1
}

is_new_enough() { "$1" -c 'import sys; sys.exit(sys.version_info < (3, 15))' >/dev/null 2>&1; }

find_python() {
    for candidate in ${PYTHON:+"$PYTHON"} python3 python3.15; do
        if is_new_enough "$candidate"; then
            command -v "$candidate"
            return 0
        fi
    done
    return 1
}

explain_python() {
    found=$("${PYTHON:-python3}" -c 'import platform; print(platform.python_version())' 2>/dev/null) ||
        fail "no ${PYTHON:-python3} here: install Python 3.15 $tools_help"
    fail "Python $found is too old: Grapevine needs 3.15. Install it $tools_help, and put it on PATH or name it: make PYTHON=FILE ... Or $in_a_container"
}

# pip's own words are long and its exit status is always 1, so the log decides which line to print.
pip_install() {
    "$python" -m pip install --disable-pip-version-check --no-input --retries 3 --constraint "$constraints" "$@" >>"$log" 2>&1 && return 0
    if grep -qiE 'NewConnectionError|name resolution|ConnectTimeout|ReadTimeout|ProxyError|SSLError|Connection refused|Network is unreachable' "$log"; then
        fail "could not download Python packages: no network, or the package index does not answer (details: .venv/prepare.log)"
    fi
    if grep -q 'No space left on device' "$log"; then
        fail "could not install Python packages: no space left on the disk (details: .venv/prepare.log)"
    fi
    if grep -q 'requested (constraint)' "$log"; then
        fail "could not install the versions that $constraints pins: GRAPEVINE_CONSTRAINTS=/dev/null lets pip choose others (details: .venv/prepare.log)"
    fi
    reason=$(grep -E '^ *(ERROR|error): ' "$log" | head -1 | sed 's/^ *//')
    fail "could not install Python packages: ${reason:-pip failed} (details: .venv/prepare.log)"
}

# Args: the Python whose headers count.
check_compiler() {
    [ -z "${compiler_checked:-}" ] || return 0
    # The compiler Python itself was built with may not be the one that is installed here.
    wanted=${CC:-$("$1" -c 'import sysconfig; print(sysconfig.get_config_var("CC") or "cc")')}
    if ! command -v "${wanted%% *}" >/dev/null 2>&1; then
        [ -z "${CC:-}" ] || fail "CC=$CC: there is no such compiler"
        for candidate in cc gcc clang; do
            command -v "$candidate" >/dev/null 2>&1 && CC=$candidate && export CC && break
        done
        [ -n "${CC:-}" ] || fail "no C compiler here: install GCC 16 $tools_help"
        wanted=$CC
    fi
    # shellcheck disable=SC2086  # CC may carry options
    printf '#include <stdio.h>\nint main(void) { return 0; }\n' | $wanted -x c -o /dev/null - >>"$log" 2>&1 ||
        fail "the C compiler '$wanted' cannot build a program: are the C library's headers installed? (Debian, Ubuntu: apt-get install libc6-dev; details: .venv/prepare.log)"
    # shellcheck disable=SC2086
    printf '#include <malloc.h>\nint main(void) { return malloc_trim(0) + mallopt(M_TOP_PAD, 0); }\n' | $wanted -x c -o /dev/null - >>"$log" 2>&1 ||
        fail "Grapevine needs glibc, and '$wanted' builds for another C library, such as Alpine's musl: use a distribution with glibc, or $in_a_container"
    headers=$("$1" -c 'import sysconfig; print(sysconfig.get_path("include"))')
    [ -e "$headers/Python.h" ] ||
        fail "Python's C headers are missing ($headers/Python.h): install them, or a Python that has them $tools_help"
    # An older GCC builds the engine too, as in the image, but the tests run with this one.
    # shellcheck disable=SC2086
    printf '#if __GNUC__ < 16 && !defined __clang__\n#error GCC is older than 16\n#endif\n' | $wanted -E -x c - >/dev/null 2>&1 ||
        say "'${wanted%% *}' is older than GCC 16, with which Grapevine is tested $tools_help: going on with it"
    compiler_checked=yes
}

# Args: those of compileall. Its own `-j 0` would start a process for each core of a container's host.
compile_python() {
    "$python" -m compileall -q -j "$("$python" -m engine_build.jobs)" "$@"
} >>"$log" 2>&1

# Args: the build's exit status.
explain_build() {
    if [ "$1" -eq 137 ] || grep -qE 'Killed|status -9' "$log"; then
        fail "the build of node/engine was killed, probably for lack of memory: give it 600 MB (details: .venv/prepare.log)"
    fi
    reason=$(grep -E 'error:|Error:|\.p[yx][xd]:[0-9]+:[0-9]+: ' "$log" | grep -vE '^(warning|performance hint)' | head -1 | cut -c1-160)
    fail "could not build node/engine: ${reason:-the compiler failed} (details: .venv/prepare.log)"
}

# Names of distributions from pyproject.toml: the one list of what is needed.
requirements() {
    "$python" - "$@" <<'PY'
import sys
import tomllib

with open("pyproject.toml", "rb") as file:
    settings = tomllib.load(file)
extras = settings["project"]["optional-dependencies"]
extras["run"] = settings["build-system"]["requires"] + settings["project"]["dependencies"] + extras["examples"]
for part in sys.argv[1:]:
    print(*extras[part], sep="\n")
PY
}

# pip must compile it, and a cluster runs without it.
install_lz4() {
    (pip_install --quiet --no-compile "$(requirements lz4)") 2>>"$log" ||
        say "could not install lz4: going on without its feature (docs/start/install.md; details: .venv/prepare.log)"
}

# A stamp is fresh when it was written for this very checkout, Python and variant, and nothing it depends on is newer.
# Args: the stamp, then what `find` takes: places, and which of the files there count.
fresh() {
    stamp=$1
    shift
    [ -e "$stamp" ] && [ "$(cat "$stamp")" = "$identity" ] && [ -z "$(find "$@" -newer "$stamp" 2>/dev/null | head -1)" ]
}

# Compiled modules lie beside their sources. One whose source was deleted, renamed or moved has to go: Python would
# still load it.
drop_orphans() {
    find node/engine -name '*.so' | while read -r module; do
        [ -e "${module%.*.so}.pyx" ] || rm -f "$module"
    done
}

# File times say nothing about a module that is gone. One for another Python does not count.
all_compiled() {
    suffix=$("$python" -c 'import sysconfig; print(sysconfig.get_config_var("EXT_SUFFIX"))')
    find node/engine -name '*.pyx' | {
        while read -r source; do
            case $GRAPEVINE_TEST_MODULES$source in 0node/engine/testing/*) continue ;; esac
            [ -e "${source%.pyx}$suffix" ] || return 1
        done
    }
}

[ "$(uname -s)" = Linux ] || fail "Grapevine runs on Linux only, and this is $(uname -s): $in_a_container"

extras=
for part in "$@"; do
    case $part in
        run) ;;
        manage | s3 | kubernetes | browser | site | wheel) extras="$extras $part" ;;
        test | lint) extras="$extras manage kubernetes $part" ;;
        *) fail "prepare.sh: unknown part '$part': choose run, manage, s3, kubernetes, test, lint, browser, site or wheel" ;;
    esac
done

mkdir -p .venv 2>/dev/null && : 2>/dev/null >.venv/.writable && rm -f .venv/.writable ||
    fail "cannot write to $root/.venv: make the directory writable, or use a checkout that is"
exec 9>.venv/.lock
if command -v flock >/dev/null 2>&1; then
    flock -n 9 || { say "waiting for another make that prepares .venv"; flock 9; }
fi

python=$root/.venv/bin/python
identity="$root ${GRAPEVINE_BUILD:-release}"

if ! is_new_enough "$python" || ! "$python" -m pip --version >/dev/null 2>&1 ||
    ! grep -qs "^command = .* $root/.venv\$" .venv/pyvenv.cfg; then
    system_python=$(find_python) || explain_python
    : >"$log"
    check_compiler "$system_python" # a missing compiler is worth knowing before anything is downloaded
    say "creating .venv with Python $("$system_python" -c 'import platform; print(platform.python_version())')"
    # `venv` would keep the links to an older Python. That Python's packages and compiled modules stay, under names with
    # its version: a cluster that runs from here imports them until its processes have restarted.
    is_new_enough "$python" || rm -f .venv/bin/python .venv/bin/python3* .venv/bin/pip3.*
    for stamp in .venv/.installed-*; do
        [ ! -e "$stamp" ] || : >"$stamp"
    done
    rm -f .venv/.registered .venv/.built .venv/.building .venv/.compiled
    "$system_python" -m venv "$root/.venv" >>"$log" 2>&1 || {
        if grep -q 'No space left on device' "$log"; then fail "cannot create .venv: no space left on the disk"; fi
        fail "cannot create .venv: Python's venv module does not work (some systems have it in a package of its own; details: .venv/prepare.log)"
    }
fi

# An empty stamp is a part that the previous Python had. A running cluster may need it, such as s3 for its backups.
for stamp in .venv/.installed-*; do
    [ ! -e "$stamp" ] || [ -s "$stamp" ] || extras="$extras ${stamp#.venv/.installed-}"
done

stale=
for part in run $extras; do
    fresh ".venv/.installed-$part" pyproject.toml constraints.txt || stale="$stale $part"
done
if [ -n "$stale" ]; then
    : >"$log"
    # shellcheck disable=SC2086  # a list of words
    requirements run $stale >.venv/requirements.txt || fail "cannot read pyproject.toml"
    say "installing Python packages"
    pip_install --quiet --no-compile -r .venv/requirements.txt
    install_lz4
    # pip would use one processor for this. As with pip, a file that does not compile is no failure.
    compile_python -x 'site-packages/.*/(_?[Tt]ests|lexers)/' "$("$python" -c 'import sysconfig; print(sysconfig.get_path("purelib"))')"
    for part in $stale; do printf '%s\n' "$identity" >".venv/.installed-$part"; done
fi

# The `grapevine` command. Editable: the packages stay where they are; what is compiled is built beside its sources below.
if ! fresh .venv/.registered pyproject.toml; then
    : >"$log"
    GRAPEVINE_BUILD=none pip_install --quiet --no-deps --no-build-isolation --editable .
    printf '%s\n' "$identity" >.venv/.registered
fi

# Once the tests are installed, every build includes their modules: the one stamp then holds for those too.
[ -e .venv/.installed-test ] && GRAPEVINE_TEST_MODULES=1 || GRAPEVINE_TEST_MODULES=0
export GRAPEVINE_TEST_MODULES
drop_orphans
if ! fresh .venv/.built setup.py constraints.txt engine_build node/engine '(' -name '*.p[yx][xd]' -o -name '*.h' -o -path 'engine_build/*.py' -o -name setup.py -o -name constraints.txt ')' ||
    ! all_compiled; then
    : >"$log"
    check_compiler "$python"
    rm -f .venv/.built
    printf '%s\n' "$identity" >.venv/.building # its time is the beginning: what changes meanwhile is built next time
    say "compiling node/engine (a few minutes the first time on a machine)"
    GRAPEVINE_PROGRESS=3 "$python" setup.py --quiet build_ext --inplace 3>&1 >>"$log" 2>&1 || explain_build $?
    mv .venv/.building .venv/.built
fi

# Seven processes that start at once would each compile the same Python files.
if ! fresh .venv/.compiled foundation gossip client node router chaos console deploy manage bench -name '*.py'; then
    compile_python foundation gossip client node router chaos console deploy manage bench || fail "Python files cannot be compiled (details: .venv/prepare.log)"
    printf '%s\n' "$identity" >.venv/.compiled
fi
