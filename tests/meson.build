subdir('unit')
subdir('instructions')
if get_option('fuzzers')
    subdir('fuzz')
endif
