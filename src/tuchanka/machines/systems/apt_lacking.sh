# shellcheck shell=sh
# Prints each package that is not installed, followed by the name under which apt offers it, if any.
# Arguments: packages, alternatives such as "a|b", or minimum versions such as "a>=2".
# shellcheck disable=SC2086 # $names is a list of words
update_lists() {  # DPkg::Lock::Timeout doesn't cover the lock of the lists, which apt's daily job holds
    for _ in $(seq 300); do
        said=$(LC_ALL=C apt-get --quiet=2 update 2>&1)
        case $said in *"Could not get lock"*) sleep 2 ;; *) break ;; esac
    done
    echo "$said" >&2
}
for choices; do
    names=$(echo "${choices%>=*}" | tr '|' ' ') least=${choices#*>=} there=
    [ "$least" != "$choices" ] || least=0
    has=$(dpkg-query --show --showformat='${db:Status-Status} ${Version}\n' $names 2>/dev/null |
        awk '$1 == "installed" { print $2; exit }')
    [ -z "$has" ] || { dpkg --compare-versions "$has" ge "$least" || echo "$choices "; continue; }
    [ -n "$listed" ] || update_lists
    listed=yes
    for name in $names; do
        newest=$(apt-cache madison "$name" | awk '{ print $3; exit }')
        [ -n "$there" ] || ! dpkg --compare-versions "$newest" ge "$least" || there=$name
    done
    echo "$choices $there"
done
