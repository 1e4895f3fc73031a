# Call this before every switch of greenlets. They copy stacks, so the address sanitizer has to forget the red zones of the
# frames that exist.
cdef extern from *:
    """
    #ifdef __SANITIZE_ADDRESS__
    void __asan_handle_no_return(void);
    #define before_stack_switch() __asan_handle_no_return()
    #else
    #define before_stack_switch() ((void) 0)
    #endif
    """
    void before_stack_switch() noexcept
