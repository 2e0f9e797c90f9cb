# shellcheck shell=sh
# Changes the agent of running resources. Pacemaker would restart them, but in maintenance mode it restarts nothing, and
# a refresh makes it forget how a resource was started. Arguments: the archive with both CIBs, then the resources.
# The caller defines unpack (which sets $folder), patch_cib and $settle_s. Run with sh -e.
# shellcheck disable=SC2154 # the caller sets the variables
exec < "$1"
unpack
maintenance="crm_attribute --type crm_config --name maintenance-mode"
settle="crm_resource --wait --timeout=${settle_s}s"
trap '$maintenance --update false; rm -rf "$folder"' EXIT
trap 'exit 1' TERM
rm "$1"; shift
$maintenance --update true
$settle
patch_cib
for resource; do crm_resource --refresh --resource "$resource"; done
$settle
