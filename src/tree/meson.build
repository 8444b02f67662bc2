core_sources += files(
    'change.c',
    'external_value.c',
    'iterate.c',
    'key_tail.c',
    'page.c',
    'page_edit.c',
    'page_search.c',
    'path.c',
    'put.c',
    'remove.c',
    'tree.c',
)
