# Completion of tuchanka for fish: source (tuchanka completion fish | psub)
function __tuchanka
    set -l words (commandline -opc) (commandline -ct)
    set -l found (TUCHANKA_COMPLETE=1 $words[1] $words[2..] 2>/dev/null)
    if test (count $found) -gt 0
        printf '%s\n' $found
    else
        __fish_complete_path (commandline -ct)
    end
end
complete -c tuchanka -f -a '(__tuchanka)'
