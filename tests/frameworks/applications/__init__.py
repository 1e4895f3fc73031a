"""Whole applications with their default Redis settings, on `grapevine up --drop-in`."""
