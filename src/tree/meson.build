core_sources += files(
    'key_tail.c',
    'page.c',
    'page_edit.c',
    'tree.c',
)
