# shellcheck shell=bash
# SPDX-License-Identifier: Apache-2.0
# The phases that read the source: formatting, linters, type checkers and the rules of the tree.

sources() {
    find src tests bench tools -name '*.[ch]' -not -path '*/node_modules/*' -print0 2>/dev/null
}

# Prints one line for each file, instead of one for each difference.
check_format() {
    sources | xargs -0 clang-format-22 --dry-run 2>&1 |
        awk -F: '/^[^ ]+:[0-9]+:[0-9]+: / && !seen[$1]++ { n++; print $1 ", from line " $2 }
            END { exit n > 0 }'
}

phase_format() {
    expect "all sources are formatted with clang-format" check_format
}

check_shell() {
    shellcheck --external-sources --check-sourced .ci/run {bench,packaging,scripts,tools}/*.sh \
        debian/sennit.{postinst,postrm,prerm}
}

check_php_and_ruby() {
    php -l tests/apps/writers/php.php && ruby -wc tests/apps/writers/ruby.rb
}

check_dashboard() {
    install_node_packages browser && npm run --prefix tests/browser lint
}

# The models use the same names for their files, so each model is checked separately.
check_types() {
    local wrong=0 model
    /usr/bin/python3 -m mypy --strict --exclude '^tests/' . || wrong=1
    for model in tests/model/*/; do
        /usr/bin/python3 -m mypy --strict "$model" || wrong=1
    done
    return $wrong
}

phase_rules() {
    expect "the cores do no I/O and have no writable globals" tools/purity.sh
    expect "modules and their folders form layers" tools/floors.py
    expect "the release build has no mutants" tools/mutants.py
    expect "the list of exemptions matches the checkers" tools/exemptions.py
    expect "the reference pages match the tables in the source" tools/reference.sh build
    expect "the tables of concurrent writes match the checker's rows" tools/merge_tables.py
    expect "the list of scenarios matches the tests" tools/scenarios.py
    expect "links, paths and functions in the docs exist" tools/docs_check.py
    expect "flake8 finds nothing in any Python" /usr/bin/python3 -m flake8
    expect "mypy accepts the tools and the models" check_types
    expect "shellcheck finds nothing in any shell script" check_shell
    expect "the PHP and Ruby programs pass their syntax checks" check_php_and_ruby
    expect "yamllint finds nothing in any YAML" yamllint --strict packaging
    expect "the dashboard passes its linters and its type check" check_dashboard
}

# tidy_sources [K/N] prints all files, or part K of the files in src/.
tidy_sources() {
    if [ $# -eq 0 ]; then
        find src bench tools tests/{unit,fuzz,instructions} -name '*.c' | sort
    else
        find src -name '*.c' | sort | split -n "r/$1"
    fi
}

# tidy_files FILE... runs clang-tidy, and creates NAME.ok or NAME.bad in $work for each file.
tidy_files() {
    local out=$work/${1//\//_} file
    if clang-tidy-22 --quiet -p build-clang ${checks:+"$checks"} "$@" >"$out.log" 2>/dev/null; then
        for file; do touch "$work/${file//\//_}.ok"; done
    elif [ $# -gt 1 ]; then
        for file; do tidy_files "$file"; done
    elif grep -qE "(warning|error):" "$out.log"; then
        touch "$out.bad"
    fi
}

# Runs clang-tidy, which also reports Clang's warnings. With the argument K/N, the phase adds the
# slow path analysis, on a part of src/. A file counts as failed if it was not checked because of a
# timeout or a missing compile command.
phase_tidy() {
    if [ ! -e build-clang/compile_commands.json ]; then
        nothing "clang build to check"
        return
    fi
    rm -rf "$work/tidy"
    mkdir "$work/tidy"
    export -f tidy_files
    # One process checks several files, because starting clang-tidy is slow.
    local batch=20 checks='--checks=-clang-analyzer-*'
    [ $# -eq 0 ] || batch=1 checks=
    tidy_sources "$@" | work=$work/tidy checks=$checks timeout --foreground 7200 \
        xargs -r -P 2 -n $batch bash -c 'tidy_files "$@"' tidy
    local all good
    all=$(tidy_sources "$@" | wc -l)
    good=$(find "$work/tidy" -name '*.ok' | wc -l)
    find "$work/tidy" -name '*.bad' | while read -r file; do
        grep -vE '^(Suppressed|Use -)' "${file%.bad}.log" | head -n 40
    done
    count "$good" $((all - good))
}
