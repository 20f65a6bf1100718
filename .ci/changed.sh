# shellcheck shell=bash disable=SC2016,SC2154
# `.ci/run changed COMMIT`: the part of the gate that the differences from that commit can affect.

# A change of these files can affect each step.
shared_files='^(\.cargo/|\.ci/|scripts/|Cargo\.lock$|[^/]*\.toml$)'
# No step of the gate but `formatting` reads these, unless a source file names them.
other_files='^(\.git|benches/|docs/|tests/(fred-features|interop)/|LICENSE)'
# fencelock and tools depend on all stores, and these targets of theirs take minutes.
slow_targets='alone|gate|network'

# Prints each package and its folder, the deepest folders first.
folders() {
    query '.workspace_root as $root | $ours | sort_by(-(.manifest_path | length))[]
        | "\(.name) \(.manifest_path | ltrimstr($root + "/") | rtrimstr("Cargo.toml"))"'
}

# package_of FILE: its package, and the folder of that.
package_of() { awk -v file="$1" 'index(file, $2) == 1 || NF == 1 { print; exit }' "$work/folders"; }

# readers FILE: the file and line of each string in the Rust sources that is a path to FILE.
readers() {
    local source line path folder base
    while IFS=: read -r source line path; do
        [[ ! $source =~ $other_files ]] || continue
        read -r _ folder <<<"$(package_of "$source")"
        for base in "$(dirname "$source")" "./$folder" .; do
            [ "$(realpath -ms --relative-to=. "$base/$path")" != "$1" ] || { echo "$source $line" && break; }
        done
    done < <(git grep --untracked -noP "\"/?\K([^\"]*/)?\Q${1##*/}\E(?=\")" -- '*.rs')
}

# steps_for_page PAGE: the doctests of the modules that include it, and the tests that read it.
steps_for_page() {
    local source line package folder module root
    readers "$1" | while read -r source line; do
        read -r package folder <<<"$(package_of "$source")"
        module=$(basename "$source" .rs)
        if [[ $package =~ $slow_to_build ]]; then
            echo "Left out: the tests of $1 in $package, which the gate only lints" >&2
        elif sed -n "${line}p" "$source" | grep -q 'doc = '; then
            module=$(sed -nE "$line,\$ { /^ *(#|\/\/)/d; s/.*mod (\w+).*/\1/p; q }" "$source")
            echo "page_tests $package --doc $module"
        elif [[ $source == "$folder"src/* ]]; then
            [ -e "${folder}src/lib.rs" ] && root=--lib || root=--bins
            echo "page_tests $package $root $module::"
        else
            root=$(grep -lE "^(pub\S* )?mod $module;" "${source%/*}"/*.rs | head -n 1)
            case $root in
                '') echo "package_tests $package" ;;
                *full.rs) echo "Left out: the tests of $1 in $source, which belong to the full run" >&2 ;;
                */main.rs) echo "page_tests $package --test=$(basename "${root%/*}") $module::" ;;
                *) echo "page_tests $package --test=$(basename "$root" .rs) $module::" ;;
            esac
        fi
    done
}

# with_dependents PACKAGE..: these packages, and each one whose code or tests use one of them.
with_dependents() {
    local package
    while read -r package _; do
        depends "$package" --all-features
        ! grep -qxF "${@/#/-e}" "$work/depends" || echo "$package"
    done <"$work/folders"
}

# changed_steps COMMIT: prints the steps, and on standard error what they leave out.
changed_steps() {
    local files file source package pages=() changed=() affected='' except steps=formatting
    git rev-parse --quiet --verify "$1^{commit}" >/dev/null || die "there is no commit $1"
    files=$(git diff --name-only --no-renames "$1" -- && git ls-files --others --exclude-standard)
    if file=$(grep -m 1 -E "$shared_files" <<<"$files"); then
        echo "$file has changed, so the whole gate runs" >&2
        steps_of gate
        return
    fi
    folders >"$work/folders"
    while read -r file; do
        case $file in
            '') ;;
            *.md) pages+=("$file") ;;
            *)
                [[ $file =~ $other_files ]] || changed+=("$(package_of "$file" | cut -d' ' -f1)")
                while read -r source _; do
                    changed+=("$(package_of "$source" | cut -d' ' -f1)")
                done < <(readers "$file")
                ;;
        esac
    done <<<"$files"
    if [ -n "${changed[*]}" ]; then
        affected=$(with_dependents "${changed[@]}" | { grep -vE "$slow_to_build" || true; } | sort)
        # Cargo lints only the packages that a change affects.
        steps+=$'\n'$(printf '%s\n' layers rust_version all_groups_run deny lints)
        except=$slow_programs
        for package in fencelock tools; do
            grep -qx "$package" <<<"$affected" && [[ " ${changed[*]} " != *" $package "* ]] || continue
            except+="|$package/($slow_targets)"
            echo "Left out: the targets $slow_targets of $package, which has not changed itself" >&2
        done
        [ -z "$affected" ] || steps+=$'\n'"package_tests $(paste -sd, <<<"$affected") --except=$except"
    fi
    for file in "${pages[@]}"; do
        # The tests of an affected package include those of its pages.
        steps+=$'\n'$(steps_for_page "$file" | awk -v all=" ${affected//$'\n'/ } " '!index(all, " " $2 " ")')
    done
    echo "Left out: the steps $(steps_of gate | grep -vxF "$steps" | paste -sd' ')" >&2
    echo "Left out: the other tests of $(cut -d' ' -f1 "$work/folders" | grep -vxF "${affected:--}" | sort | paste -sd' ')" >&2
    awk 'NF && !seen[$0]++' <<<"$steps"
}

# package_tests PACKAGES [ARGUMENT..]: their tests of the gate. No other package is built.
package_tests() {
    local others
    [ "$1" != conformance ] || { scripts/test --only=conformance && return; }
    mapfile -t others < <(query '$ours[].name' | grep -vxF "${1//,/$'\n'}")
    scripts/test --gate "${others[@]/#/--exclude=}" "${@:2}"
}

# page_tests PACKAGE ARGUMENT..: the same for the tests of a page, which may have none.
page_tests() {
    package_tests "$@" | tee "$work/page" || [ "$(tail -n 1 "$work/page")" = '0 passed, 0 failed, 0 skipped' ]
}
