"""Compresses string values when memory is full. See compressor.pyx."""
