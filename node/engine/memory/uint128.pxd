# The compiler's 128-bit integer. Cython has no such type, and takes it for one of 64 bits.
cdef extern from *:
    ctypedef unsigned long long uint128_t "unsigned __int128"
