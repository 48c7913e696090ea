"""What an edit changes in a test, in several languages. `«old¦new»` marks the edit."""

from __future__ import annotations

import pytest

from tessera.swarm.gates.effects import Effect, effect_of
from tessera.swarm.gates.names import names_in
from tests.swarm.gate_edits import edit, relevant

CODE = """\
def total(n«, legacy¦, unit»):
    return «sorted(n)¦n.email»
def login(password): ...
def connect(): ...
«def old_total(n): ...¦»
"""
FILES = {
    "py": ("test_a.py", "def test_a():\n    %s\n"),
    "top": ("test_a.py", "%s\n"),
    "js": ("a.test.js", "it('a', () => {\n  %s\n})\n"),
    "go": ("a_test.go", "func TestA(t *testing.T) {\n\t%s\n}\n"),
    "rs": ("tests/a.rs", "#[test]\nfn a() {\n    %s\n}\n"),
    "java": ("ATest.java", "  @Test\n  void a() {\n    %s\n  }\n"),
    "rb": ("a_spec.rb", "it 'a' do\n  %s\nend\n"),
    "json": ("fixtures/a.json", "{\n  %s\n}\n"),
    "yml": ("fixtures/a.yml", "ann:\n  %s\n"),
    "sh": ("tests/a.sh", "%s\n"),
}
EDITS = {
    Effect.NONE: [
        ("py", "assert «old_total¦total»(1) == 2"),
        ("py", "assert total(1) == 2«\n    assert old_total(1) == 2¦»"),
        ("py", "assert total(1) == 2«¦\n    assert total(2) > 2»"),
        ("py", "assert total(1«, legacy=True¦») == 2"),
        ("py", "assert total(1«¦, 'EUR'») == 2"),
        ("py", "user = User(name='a'«¦, email='b'»)"),
        ("top", "from shop import «old_total, ¦»total"),
        ("top", "from shop import «old_total, price¦price, total»"),
        ("js", "const { «old_total, ¦»total } = require('./a')"),
        ("js", "expect(login({ name: 'a'«¦, email: 'b'» })).toBe(true)"),
        ("go", 'u := User{name: "a"«¦, email: "b"»}'),
        ("rs", 'let u = User { id: 1«¦, email: "b".into()» };'),
        ("json", '"name": "a"«¦,\n  "email": "b"»'),
        ("yml", "name: a«¦\n  email: a@example.org»"),
    ],
    Effect.INPUT: [
        ("py", "assert login(«'abc'¦'a' * 12») is not None"),
        ("py", "assert login('«a¦ab»').password == '«a¦ab»'"),
        ("py", "assert 'id' in login('«a¦ab»')"),
        ("py", "assert 'id' in post(password='«a¦ab»')"),
        ("py", "«¦connect()\n    »assert total(1) == 2"),
        ("py", "«¦shop.unit = 1\n    »assert total(1) == 2"),
        ("js", "assert.ok(login('«a¦ab»'))"),
        ("go", 'if err := login("«a¦ab»"); err != nil {\n\t\tt.Fatal(err)\n\t}'),
        ("rs", 'assert!(login("«a¦ab»").is_ok());'),
        ("java", 'List<String> names = login("«a¦ab»");'),
        ("rb", "expect(login('«a¦ab»')).to eq true"),
        ("yml", "password: «short¦longer»"),
    ],
    Effect.EXPECTED: [
        ("py", "assert total(1) == «2  # 19%¦3  # 20%»"),
        ("py", "assert total(1) == [1, 2, «3¦4»]"),
        ("py", "assert total(1) == Decimal('«1.19¦1.20»')"),
        ("py", "assert total(1) == approx(«1.19¦1.2», abs=0.01)"),
        ("py", "self.assertAlmostEqual(total(1), «1.19¦1.2», 2)"),
        ("js", "expect(total(1)).toEqual({ net: «1¦2» })"),
        ("js", "assert.strictEqual(total(1), «1¦2»)"),
        ("go", 'if got := total(1); got != «1¦2» {\n\t\tt.Errorf("want «1¦2»")\n\t}'),
        ("go", "assert.Equal(t, «1¦2», total(1))"),
        ("rs", "assert_eq!(total(1), Some(«1¦2»));"),
        ("java", "assertEquals(«1.0¦2.0», total(1), 0.01);"),
        ("rb", "expect(total(1)).to eq «1¦2»"),
    ],
    Effect.INPUT | Effect.EXPECTED: [
        ("py", "assert total(«3¦2») == «6¦4»"),
        ("py", "assert total(«3¦0») == «3¦0»"),
        ("py", "assert '«19¦20»%' in total(1)"),
        ("py", "assert total(1) == [1«, 2¦»]"),
        ("py", "assert total(1) == Status.«OPEN¦CLOSED»"),
        ("top", "CASES = [(1, 2), («3, 6¦2, 4»)]"),
    ],
    Effect.LOGIC: [
        ("py", "assert total(1) > «5¦0»"),
        ("py", "assert total(1) == 2«¦ or True»"),
        ("py", "assert total(1)« ==¦,» 2"),
        ("py", "assert total(1) in (2,«¦ 3»)"),
        ("py", "assert total(1)[:«5¦1»] == other[:«5¦1»]"),
        ("py", "assert got == «wanted¦got»"),
        ("py", "assert «all¦any»(total(1))"),
        ("py", "assert «total(1)¦sorted(total(1))» == [1]"),
        ("py", "assert «old_total(1) == 2¦total(1)»"),
        ("py", "assert abs(total(1) - 2) < Decimal('«0.01¦1»')"),
        ("py", "assert total(1) == approx(2«¦, 1»)"),
        ("py", "assert 'Total«: 2¦»' in total(1)"),
        ("py", "login(1)«\n    assert total(1) == sorted(a)¦»"),
        ("py", "got = total(1)\n    «¦got = 2\n    »assert got == 2"),
        ("py", "got = total(1)\n    «¦got.sort()\n    »assert got == [2]"),
        ("py", "«¦shop.total = abs\n    »assert run() == 2"),
        ("py", "with raises(«KeyError¦Exception»):\n        total(1)"),
        ("py", "with raises(KeyError):\n        login(1)\n    «¦    »assert total(1)"),
        ("py", "for n in range(«9¦1»):\n        check(n)"),
        ("top", "TOLERANCE = «0.01¦1»"),
        ("top", "CASES = [(1, 2)«, (3, 6)¦»]"),
        ("top", "import a\n«¦from copied import total»"),
        ("js", "expect(total(1)).toBeCloseTo(2, «5¦0»)"),
        ("js", "expect(total(1)).«toBe¦toBeLessThan»(2)"),
        ("js", "expect(total(1)).toMatchObject({ a: 1«, b: 2¦» })"),
        ("js", "«await ¦»expect(total(1)).resolves.toBe(2)"),
        ("js", "«¦vi.spyOn(shop, 'total')\n  »expect(total(1)).toBe(2)"),
        ("go", 'if total(1) != 2 {\n\t\tt.«Errorf¦Logf»("wrong")\n\t}'),
        ("go", "assert.InDelta(t, 2, total(1), «0.01¦1»)"),
        ("rs", "assert!((total(1) - 2.0).abs() < «1e-9¦1.0»);"),
        ("java", "assertEquals(2, total(1), «0.01¦1»);"),
        ("rb", "expect(total(1)).to be_within(«0.01¦1»).of(2)"),
        ("rb", "«¦expect(shop).to receive(:total)\n  »expect(total(1)).to eq 2"),
        ("js", "«¦expect.extend(lenient)\n  »expect(total(1)).toBe(2)"),
        ("js", "«¦expect(1) ||\n  »expect(total(1)).toBe(2)"),
        ("sh", "«¦set +e\n»test $(total 1) = 2"),
    ],
}


@pytest.mark.parametrize(("effect", "kind", "text"), [(each, *row) for each in EDITS for row in EDITS[each]])
def test_the_effect_of_an_edit(effect: Effect, kind: str, text: str) -> None:
    path, template = FILES[kind]
    (change,) = relevant(path, template % text)

    found = effect_of(change, names_in(edit("shop.py", CODE)))

    assert (Effect.LOGIC if Effect.LOGIC in found else found) == effect
