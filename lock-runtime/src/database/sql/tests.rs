use super::expand;

#[test]
fn comments_and_line_breaks_are_removed_but_string_literals_are_unchanged() {
    let file = "-- The row's key.\r\nSELECT f(\r\n    '1 run ', -- a job's run\n\n    '--  ''{ ( ' -- dashes\n)\n";
    assert_eq!(expand(file, &[]), "SELECT f('1 run ', '--  ''{ ( ')");
}

#[test]
fn an_included_file_can_have_comments_and_later_placeholders() {
    let includes = [
        ("{select}", "-- Uses {one}.\nSELECT {one} -- first\n"),
        ("{one}", "-- A number.\n1\n"),
    ];
    assert_eq!(expand("{select} + {one}", &includes), "SELECT 1 + 1");
}
