"""Read what a lead, `tessera status` and the web UI say about a team."""

from tests.support.waiting import until


class Surfaces:
    """Pass no lead to leave it out, because it would restart the supervisor."""

    def __init__(self, team, lead=None):
        self.project = team.project
        self.lead = lead
        self.ui = team.web_ui()

    def texts(self):
        """Return each surface's text, without line breaks and the marks around commands."""
        texts = [self.ui.get("/admin").text, self.ui.get("/work").text, self.project.run("status")]
        texts += [self.lead.call("status")] if self.lead else []
        return [plain(text) for text in texts]

    def until_all_say(self, sentence):
        until(lambda: all(plain(sentence) in text for text in self.texts()), 120)

    def until_none_says(self, sentence):
        until(lambda: not any(plain(sentence) in text for text in self.texts()), 120)


def plain(text):
    return " ".join(text.replace("`", "").split())
