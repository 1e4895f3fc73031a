#!/bin/bash
# Answers the requests of session.py, one a line. Its locks end with it, and it ends with its connection.
# sshd takes hours to notice a workstation that has lost power, so 30 s without a line end it too.
set -eu
umask 077
folder=/var/lib/grapevine-apply
lock=/run/grapevine-apply.run

# A login script may print other lines.
answer() { printf '\nsession %s %s\n' "$1" "$([ $# = 1 ] || base64 -w 0 "$2")"; }

answer yes
while read -r -t 30 request argument; do
    case $request in
        read) if [ -f "$argument" ]; then answer yes "$argument"; else answer no; fi ;;
        lock)
            # The session of a run that has just been killed needs a moment to end.
            exec 8>>$lock
            if flock -w 2 8; then echo "$argument" >$lock && answer yes; else answer no $lock; fi
            ;;
        store) # SIZE PATH
            mkdir -p $folder
            timeout 60 head -c "${argument%% *}" >$folder/new
            [ "$(stat -c %s $folder/new)" = "${argument%% *}" ]
            sync $folder/new
            mv $folder/new "${argument#* }"
            sync $folder $folder/..
            answer yes
            ;;
        erase)
            rm -rf $folder
            answer yes
            ;;
        mark-stop) # node/lifecycle/stop_mark.py
            if [ -d /var/lib/grapevine ]; then
                exec 7</var/lib/grapevine
                flock -w 10 7
            fi
            answer yes
            ;;
    esac
done
