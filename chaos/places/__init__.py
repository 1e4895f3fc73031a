"""Where a cluster's processes run. A scenario needs only a way to start Python beside a member.

local        this machine
machines     the hosts of a file of `grapevine apply`, over the user's ssh
kubernetes   pods, with the user's kubectl
relay        connections to pods that this machine does not reach
"""
