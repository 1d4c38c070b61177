"""If this fails, a user looks in psql for rows that went to CQL, or isn't told how to reach PostgreSQL's tables."""

from pathlib import Path

from tests.backup.commands import ouro_here


def test_commands_of_cql_name_the_way_to_postgresql(postgres_node, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("a.csv").write_text("id,n\n1,2\n")
    hosts = f"--hosts {postgres_node.contact_points[0]}:{postgres_node.port}"
    for line, code in [
        (f"import a.csv --into public.memos --yes {hosts}", 2),
        (f"import a.csv --into memos --yes {hosts}", 0),
        (f"export public.memos b.csv {hosts}", 2),
        (f"export memos b.csv {hosts}", 2),
        (f"follow public.memos --admin {postgres_node.nodes[0].admin}", 2),
    ]:
        done = ouro_here(*line.split())
        assert (done.returncode, "\\copy" in done.stdout + done.stderr) == (code, True), done
    again = ouro_here(*f"import a.csv --into memos --yes {hosts}".split())
    assert (again.returncode, "PostgreSQL" in again.stdout) == (0, False)
    postgres_node.session.execute("DROP KEYSPACE memos")
