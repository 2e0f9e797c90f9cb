# Completion of tuchanka for bash: source <(tuchanka completion bash)
_tuchanka() {
    local word
    COMPREPLY=()
    while IFS=$'\t' read -r word _; do
        COMPREPLY+=("$word")
    done < <(TUCHANKA_COMPLETE=1 "$1" "${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
# Without an answer: file names.
complete -o bashdefault -o default -F _tuchanka tuchanka
