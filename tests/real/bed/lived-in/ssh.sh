#!/bin/bash
# Logins, shells and sudo as administrators and hardening guides leave them. The account is "admin".
set -eu
home=/home/admin

# A strict umask, from PAM and from sudo.
sed -i '/^UMASK/d' /etc/login.defs
echo 'UMASK 027' >> /etc/login.defs
echo 'session optional pam_umask.so' >> /etc/pam.d/sudo
chmod 700 "$home"

# sudo needs a terminal, records sessions, has no secure_path, and passes the caller's locale on.
cat > /etc/sudoers.d/hardening <<'END'
Defaults umask=0077
Defaults use_pty, log_output, !secure_path
Defaults env_keep += "LANG LANGUAGE LC_*"
Defaults:admin requiretty
END
chmod 440 /etc/sudoers.d/hardening
printf '%s\n' LANG=de_DE.UTF-8 LANGUAGE=de LC_ALL=de_DE.UTF-8 >> /etc/environment

# Startup files that greet, define aliases, and leave sbin out of PATH.
cat > "$home/.bashrc" <<'END'
echo Good morning
printf 'Disk usage: 7%%'
echo 'You have mail' >&2
shopt -s expand_aliases
alias sudo='sudo -i' env='env | sort' sh='echo no'
export PATH=/home/admin/bin:/usr/bin TMOUT=2
END
cat > "$home/.cshrc" <<'END'
echo Good morning
alias sudo 'sudo -i'
alias sh 'echo no'
set path = (/home/admin/bin /usr/bin)
set noclobber
END
chown admin: "$home/.bashrc" "$home/.cshrc"

# sshd permits one session for each connection, and runs it in a wrapper that talks and drops the exit status.
cat > /usr/local/bin/audited-session <<'END'
#!/bin/sh
echo 'This session is recorded.'
[ -n "${SSH_ORIGINAL_COMMAND-}" ] || exec "$SHELL" -l
"$SHELL" -c "$SSH_ORIGINAL_COMMAND"
echo 'Session closed.'
END
chmod 755 /usr/local/bin/audited-session
printf '%s\n' 'MaxSessions 1' 'ForceCommand /usr/local/bin/audited-session' > /etc/ssh/sshd_config.d/hardening.conf

# Every server but pg1 has tcsh as the login shell.
if [ "$(hostname --short)" != pg1 ]; then
    command -v tcsh > /dev/null || { apt-get -qq update && apt-get -qq -y install tcsh; } > /dev/null
    usermod --shell /usr/bin/tcsh admin
fi
[ ! -d /run/systemd/system ] || systemctl try-reload-or-restart ssh
