"""A real OpenID Connect provider, Django OAuth Toolkit, on a free loopback port. Prints its issuer URL.

It requires PKCE, and ends a session whose refresh token is used twice. Any user name signs in,
and its subject is `id-NAME`. `POST /register` adds a client, and `POST /revoke` ends all sessions.
"""

import socketserver
import threading
from wsgiref.simple_server import WSGIRequestHandler, WSGIServer, make_server

import django
from django.conf import settings
from jwcrypto.jwk import JWK

APPS = ["django.contrib.auth", "django.contrib.contenttypes", "oauth2_provider"]
settings.configure(
    SECRET_KEY="test",
    ALLOWED_HOSTS=["127.0.0.1"],
    ROOT_URLCONF=__name__,
    LOGIN_URL="/login",
    INSTALLED_APPS=APPS,
    MIGRATION_MODULES={app.rpartition(".")[2]: None for app in APPS},
    DATABASES={
        "default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "file:provider?mode=memory&cache=shared"}
    },
    SESSION_ENGINE="django.contrib.sessions.backends.signed_cookies",
    PASSWORD_HASHERS=["django.contrib.auth.hashers.MD5PasswordHasher"],
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    DEBUG_PROPAGATE_EXCEPTIONS=True,
    OAUTH2_PROVIDER={
        "OIDC_ENABLED": True,
        "OIDC_RSA_PRIVATE_KEY": JWK.generate(kty="RSA", size=2048).export_to_pem(True, None).decode(),
        "OAUTH2_VALIDATOR_CLASS": f"{__name__}.Validator",
        "SCOPES": {"openid": "", "email": ""},
        "PKCE_REQUIRED": True,
        "REFRESH_TOKEN_REUSE_PROTECTION": True,
        "ID_TOKEN_EXPIRE_SECONDS": 3600,
    },
)
django.setup()

from django.contrib.auth import login
from django.contrib.auth.models import User
from django.core.handlers.wsgi import WSGIHandler
from django.core.management import call_command
from django.http import HttpResponse, HttpResponseRedirect
from django.urls import include, path
from oauth2_provider.models import Application, RefreshToken
from oauth2_provider.oauth2_validators import OAuth2Validator


class Validator(OAuth2Validator):
    def get_additional_claims(self, request):
        return {"sub": f"id-{request.user.username}", "email": f"{request.user.username}@example.com"}


def log_in(request):
    if request.method == "GET":
        form = "<form method=post><label>User name <input name=user></label><button>Log in</button></form>"
        return HttpResponse(f'<link rel=icon href="data:,">{form}')
    login(request, User.objects.get_or_create(username=request.POST["user"])[0])
    return HttpResponseRedirect(request.GET["next"])


def register(request):
    Application.objects.create(
        client_type="confidential" if "client_secret" in request.GET else "public",
        authorization_grant_type="authorization-code",
        algorithm="RS256",
        skip_authorization=True,
        **request.GET.dict(),
    )
    return HttpResponse()


def revoke(_request):
    RefreshToken.objects.all().delete()
    return HttpResponse()


urlpatterns = [
    path("login", log_in),
    path("register", register),
    path("revoke", revoke),
    path("", include("oauth2_provider.urls")),
]


class Server(socketserver.ThreadingMixIn, WSGIServer):
    """A browser's idle connections must not block others."""


class QuietHandler(WSGIRequestHandler):
    def log_message(self, *_):
        pass


def serve():
    call_command("migrate", run_syncdb=True, verbosity=0)
    handler, database = WSGIHandler(), threading.Lock()

    def application(environment, respond):
        with database:
            return handler(environment, respond)

    server = make_server("127.0.0.1", 0, application, Server, QuietHandler)
    print(f"http://127.0.0.1:{server.server_port}", flush=True)
    server.serve_forever()


serve()
