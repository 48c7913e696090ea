"""Words that carry little meaning, for each language that a query can be recognized as.

Rarity alone cannot identify them in a small store, and they are the slowest words to look up in a large one.
The keys are the names of Snowball's stemmers.
"""

from __future__ import annotations

from typing import Final

STOP_WORDS: Final = {
    "english": """
        a about after also am an and any are as at be because been before being but by can could did didn do
        does doesn don for from had has have he her here him his how i if in into is isn it its many me much
        must my no not of on or our please s she should so some such t than that the their them then there
        these they this those to us very was we were what when where which while who whom whose why will with
        would you your
    """,
    "danish": """
        af at den der det en er et for har hvad hvem hvor hvordan hvorfor i ikke jeg med og på som til
    """,
    "dutch": """
        aan als bij dat de die dit een en er heeft het hoe ik in is met naar niet om op te van voor waar
        waarom wanneer was wat welke werd wie wordt zijn
    """,
    "finnish": "ei että ja jos kuinka kuka kun mikä miksi milloin missä miten mitä oli on ovat se tai",
    "french": """
        à au aux avec ce ces cette combien comment d dans de des du elle en est et été il je l la le les ne
        nous ou par pas pour pourquoi qu quand que quel quelle quelles quels qui se sont sur un une
    """,
    "german": """
        als am an auch auf aus bei das dass dem den der des die ein eine einem einen einer eines er es für
        haben hat ich im in ist kann man mit nach nicht oder sich sie sind um und viele vom von wann war waren
        warum was welche welchem welchen welcher welches wenn wer werden wie wir wird wo wurde wurden zu zum
        zur
    """,
    "italian": """
        a al alla che chi come con cosa da dei del della di dove e gli ha i il in l la le lo nel nella non per
        perché quale quando quanti si sono un una
    """,
    "portuguese": """
        a ao as com como da das de do dos e em foi na não no o onde os ou para por qual quando quantos que
        quem são se um uma
    """,
    "romanian": """
        a al au ca care ce cine cu cum când câte de din este fost în la lui nu o pe pentru să se și un unde
    """,
    "russian": """
        а был была были было в во где для его если же за и из или к как какая какие каким какого какое какой
        каком когда кто ли мы на не но о он она они от по почему при с сколько у чем что это я
    """,  # noqa: RUF001
    "spanish": """
        a al cómo con cuál cuándo cuántas cuántos de del dónde el en es fue la las lo los no o para por qué
        quién se son su sus un una y
    """,
    "swedish": "att av den det en ett för har hur i inte jag med när och på som till vad var varför vem är",
    "turkish": """
        bir bu da de hangi için ile kaç kim kimdir mi mı nasıl ne neden nedir nerede olan olarak ve
    """,  # noqa: RUF001
}

# Words that unrelated tasks and errors share. They can be searched for, but never make two tasks similar.
ROUTINE_WORDS: Final = frozenset(
    """
    add all call change create error fail failed failing fails file fix get implement last line make most need
    new py recent remove support task traceback update use write
    """.split()  # noqa: SIM905
)
