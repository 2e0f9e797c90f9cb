#compdef tuchanka
# Completion of tuchanka for zsh: source <(tuchanka completion zsh), after compinit
_tuchanka() {
    local -a found
    found=("${(@f)$(TUCHANKA_COMPLETE=1 "${words[1]}" "${(@)words[2,CURRENT]}" 2>/dev/null)}")
    if [[ -n "${found[1]}" ]]; then
        found=("${found[@]/$'\t'/:}")
        _describe tuchanka found
    else
        _files
    fi
}
compdef _tuchanka tuchanka
