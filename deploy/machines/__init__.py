"""Clusters whose processes systemd or a container engine supervises: their files, and their first roles."""
